package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/mail"
)

// Limits of RADIUS rechecks.
const (
	maxRecheckAccounts  = 50_000           // in each generation of the table
	maxRecheckPasswords = 8                // per account; the oldest is dropped
	maxRechecks         = radiusTurns / 4  // concurrent ones, so that an outage leaves slots for logins
	recheckRetry        = 30 * time.Second // after RADIUS did not answer
)

func (r *Radius) rechecks() bool { return r.Recheck > 0 && len(r.Servers) > 0 }

// recheckTable holds the latest RADIUS answer for each password that sessions on this node use. All sessions with
// one password share its rechecks. A password that is not in the table is due, so eviction only costs a request.
type recheckTable struct {
	mu         sync.Mutex // guards the rest, and all entries
	young, old map[mail.Login][]*recheckEntry
	running    int
}

type recheckEntry struct {
	digest  proof
	answer  answer
	asked   time.Time     // start of the latest request; zero if the next one is due now
	failed  bool          // that request got no answer
	pending chan struct{} // closed when the running request ends; nil if there is none
}

func (e *recheckEntry) due(interval time.Duration) bool {
	if e.failed {
		interval = min(interval, recheckRetry)
	}
	return e.answer != wrong && (e.asked.IsZero() || time.Since(e.asked) >= interval)
}

// entries returns an account's entries and keeps them in the young generation.
func (t *recheckTable) entries(login mail.Login) []*recheckEntry {
	all, ok := t.young[login]
	if !ok && t.old[login] != nil {
		all = t.old[login]
		t.store(login, all)
	}
	return all
}

func (t *recheckTable) store(login mail.Login, all []*recheckEntry) {
	if t.young == nil || len(t.young) >= maxRecheckAccounts {
		t.young, t.old = map[mail.Login][]*recheckEntry{}, t.young
	}
	t.young[login] = all
}

// find returns a password's entry, or nil.
func (t *recheckTable) find(login mail.Login, digest proof) *recheckEntry {
	all := t.entries(login)
	if i := slices.IndexFunc(all, func(e *recheckEntry) bool { return e.digest == digest }); i >= 0 {
		return all[i]
	}
	return nil
}

// ensure returns a password's entry, which it adds if necessary.
func (t *recheckTable) ensure(login mail.Login, digest proof) *recheckEntry {
	e := t.find(login, digest)
	if e == nil {
		e = &recheckEntry{digest: digest}
		all := append(t.entries(login), e)
		t.store(login, all[max(0, len(all)-maxRecheckPasswords):])
	}
	return e
}

// accept records that RADIUS accepted a password. A new one makes the account's other passwords due. They are not
// rejected outright, because RADIUS may accept several.
func (t *recheckTable) accept(login mail.Login, e *recheckEntry) {
	if e.answer != right {
		for _, other := range t.entries(login) {
			if other != e {
				other.asked = time.Time{}
			}
		}
	}
	e.answer = right
}

func (d *Desk) recheckDigest(login mail.Login, password string) proof {
	h := hmac.New(sha256.New, d.memory.key)
	h.Write([]byte(string(login) + "\x00" + written(password)))
	return proof(h.Sum(nil))
}

// askRadius verifies the password of a login, and applies the answer to the account's open sessions.
func (d *Desk) askRadius(ctx context.Context, set *Radius, login mail.Login, password string) (bool, error) {
	asked := time.Now()
	yes, err := d.radius.knows(ctx, set, login, password)
	if err != nil || !set.rechecks() {
		return yes, err
	}
	t, digest := &d.rechecks, d.recheckDigest(login, password)
	t.mu.Lock()
	defer t.mu.Unlock()
	if yes {
		e := t.ensure(login, digest)
		e.asked, e.failed = asked, false
		t.accept(login, e)
	} else if e := t.find(login, digest); e != nil { // wrong guesses get no entry
		e.answer, e.asked = wrong, asked
	}
	return yes, nil
}

// recheckRejected reports whether RADIUS has rejected a password since the login cache stored it as correct.
func (d *Desk) recheckRejected(who *client, password string) bool {
	if !who.elsewhere() {
		return false
	}
	t, digest := &d.rechecks, d.recheckDigest(who.Login, password)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.find(who.Login, digest)
	return e != nil && e.answer == wrong
}

// Recheck returns mail.Denied if RADIUS no longer accepts the password that opened a session. It sends a request only
// when one is due, and returns nil if RADIUS does not answer. Its only other error is for the end of ctx.
//
// opened is the time of the login, if another node may have verified it. A rejection from before then does not count.
func (d *Desk) Recheck(ctx context.Context, login mail.Login, password credentials.Clear, opened time.Time) error {
	set := &d.set.Load().Radius
	if !set.rechecks() {
		return nil
	}
	t, digest := &d.rechecks, d.recheckDigest(login, string(password))
	for asked := false; ; asked = true {
		t.mu.Lock()
		e := t.ensure(login, digest)
		if !asked && e.answer == wrong && e.asked.Before(opened) {
			e.answer, e.asked = unseen, time.Time{}
		}
		rejected, pending, outage := e.answer == wrong, e.pending, e.failed
		start := pending == nil && e.due(set.Recheck) && t.running < maxRechecks && (!asked || e.asked.IsZero())
		if start {
			e.asked, e.pending = time.Now(), make(chan struct{})
			t.running++
		}
		t.mu.Unlock()
		switch {
		case rejected:
			return errPasswordChanged()
		case start:
			d.recheck(ctx, set, login, password, e)
		case pending == nil || outage:
			return nil
		default:
			select {
			case <-pending:
			case <-ctx.Done():
			}
		}
		if err := ctx.Err(); err != nil {
			return unavailable(err)
		}
	}
}

// recheck sends the request that Recheck has marked as pending, and records the result.
func (d *Desk) recheck(ctx context.Context, set *Radius, login mail.Login, password credentials.Clear, e *recheckEntry) {
	yes, err := d.radius.knows(ctx, set, login, string(password))
	if err == nil && !yes {
		d.deps.Log.Info("RADIUS no longer accepts a password; closing the sessions that used it", "account", string(login))
	}
	t := &d.rechecks
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err == nil && yes:
		e.failed = false
		t.accept(login, e)
	case err == nil:
		e.failed, e.answer = false, wrong
	case ctx.Err() != nil:
		e.asked = time.Time{} // a client must not be able to postpone the recheck by disconnecting
	default:
		e.failed = true
	}
	close(e.pending)
	e.pending = nil
	t.running--
}

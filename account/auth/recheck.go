package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
)

// Limits of RADIUS rechecks.
const (
	maxRecheckAccounts  = 50_000                // in each generation of the table
	maxRecheckPasswords = 8                     // per account; the oldest is dropped
	maxRechecks         = maxRadiusRequests / 4 // concurrent rechecks; leaves slots for logins during an outage
	recheckRetry        = 30 * time.Second      // retry delay if RADIUS did not answer
)

func (r *RadiusConfig) recheckEnabled() bool { return r.RecheckInterval > 0 && len(r.Servers) > 0 }

// recheckTable holds the latest RADIUS answer for each password that sessions on this node use. All sessions with
// one password share its rechecks. A password that is not in the table is due, so eviction only costs a request.
type recheckTable struct {
	mu      sync.Mutex // guards the fields below and all entries
	byLogin *lru.Cache[mail.Login, []*recheckEntry]
	running int
}

// recheckEntry is the recheck state of one password.
type recheckEntry struct {
	digest      cacheKey
	result      checkResult
	requestedAt time.Time     // start of the latest request; zero if the next one is due now
	failed      bool          // that request got no answer
	pending     chan struct{} // closed when the running request ends; nil if there is none
}

func (e *recheckEntry) isDue(interval time.Duration) bool {
	if e.failed {
		interval = min(interval, recheckRetry)
	}
	return e.result != resultRejected && (e.requestedAt.IsZero() || time.Since(e.requestedAt) >= interval)
}

// entries returns an account's entries.
func (t *recheckTable) entries(login mail.Login) []*recheckEntry {
	entries, _ := t.byLogin.Get(login)
	return entries
}

// find returns a password's entry, or nil.
func (t *recheckTable) find(login mail.Login, digest cacheKey) *recheckEntry {
	entries := t.entries(login)
	if i := slices.IndexFunc(entries, func(e *recheckEntry) bool { return e.digest == digest }); i >= 0 {
		return entries[i]
	}
	return nil
}

// ensure returns a password's entry, which it adds if necessary.
func (t *recheckTable) ensure(login mail.Login, digest cacheKey) *recheckEntry {
	e := t.find(login, digest)
	if e == nil {
		e = &recheckEntry{digest: digest}
		entries := append(t.entries(login), e)
		t.byLogin.Put(login, entries[max(0, len(entries)-maxRecheckPasswords):])
	}
	return e
}

// accept records that RADIUS accepted a password. A new one makes the account's other passwords due. They are not
// rejected outright, because RADIUS may accept several.
func (t *recheckTable) accept(login mail.Login, e *recheckEntry) {
	if e.result != resultAccepted {
		for _, other := range t.entries(login) {
			if other != e {
				other.requestedAt = time.Time{}
			}
		}
	}
	e.result = resultAccepted
}

func (a *Authenticator) recheckDigest(login mail.Login, password string) cacheKey {
	h := hmac.New(sha256.New, a.cache.hmacKey)
	h.Write([]byte(string(login) + "\x00" + normalizePassword(password)))
	return cacheKey(h.Sum(nil))
}

// verifyRadius verifies the password of a login, and applies the answer to the account's open sessions.
func (a *Authenticator) verifyRadius(ctx context.Context, cfg *RadiusConfig, login mail.Login, password string) (bool, error) {
	requestedAt := time.Now()
	accepted, err := a.radius.verify(ctx, cfg, login, password)
	if err != nil || !cfg.recheckEnabled() {
		return accepted, err
	}
	t, digest := &a.rechecks, a.recheckDigest(login, password)
	t.mu.Lock()
	defer t.mu.Unlock()
	if accepted {
		e := t.ensure(login, digest)
		e.requestedAt, e.failed = requestedAt, false
		t.accept(login, e)
	} else if e := t.find(login, digest); e != nil { // wrong guesses get no entry
		e.result, e.requestedAt = resultRejected, requestedAt
	}
	return accepted, nil
}

// recheckRejected reports whether RADIUS has rejected a password since the password cache stored it as correct.
func (a *Authenticator) recheckRejected(id *identity, password string) bool {
	if !id.lacksLocalHash() {
		return false
	}
	t, digest := &a.rechecks, a.recheckDigest(id.Login, password)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.find(id.Login, digest)
	return e != nil && e.result == resultRejected
}

// Recheck returns mail.Denied if RADIUS no longer accepts the password that opened a session. It sends a request
// only when one is due, and returns nil if RADIUS does not answer. The only other error occurs when ctx is done.
//
// loginTime is the time of the login if another node may have verified it, and zero otherwise. A rejection from
// before then does not count.
func (a *Authenticator) Recheck(ctx context.Context, login mail.Login, password credentials.Cleartext, loginTime time.Time) error {
	cfg := &a.settings.Load().Radius
	if !cfg.recheckEnabled() {
		return nil
	}
	t, digest := &a.rechecks, a.recheckDigest(login, string(password))
	for attempted := false; ; attempted = true {
		t.mu.Lock()
		e := t.ensure(login, digest)
		if !attempted && e.result == resultRejected && e.requestedAt.Before(loginTime) {
			e.result, e.requestedAt = resultUnknown, time.Time{}
		}
		rejected, pending, outage := e.result == resultRejected, e.pending, e.failed
		start := pending == nil && e.isDue(cfg.RecheckInterval) && t.running < maxRechecks && (!attempted || e.requestedAt.IsZero())
		if start {
			e.requestedAt, e.pending = time.Now(), make(chan struct{})
			t.running++
		}
		t.mu.Unlock()
		switch {
		case rejected:
			return errPasswordChanged()
		case start:
			a.recheck(ctx, cfg, login, password, e)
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
func (a *Authenticator) recheck(ctx context.Context, cfg *RadiusConfig, login mail.Login, password credentials.Cleartext, e *recheckEntry) {
	accepted, err := a.radius.verify(ctx, cfg, login, string(password))
	if err == nil && !accepted {
		a.deps.Log.Info("RADIUS no longer accepts a password; closing the sessions that used it", "account", string(login))
	}
	t := &a.rechecks
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err == nil && accepted:
		e.failed = false
		t.accept(login, e)
	case err == nil:
		e.failed, e.result = false, resultRejected
	case ctx.Err() != nil:
		e.requestedAt = time.Time{} // a client must not be able to postpone the recheck by disconnecting
	default:
		e.failed = true
	}
	close(e.pending)
	e.pending = nil
	t.running--
}

package filter

import (
	"context"
	"fmt"
	"hash/fnv"
	"sync"
	"time"

	resolver "bsmtpd/account/recipient"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Timeouts and limits of directory harvest protection (guarantee F3).
const (
	minRetryDelay     = time.Minute   // an earlier attempt does not count as a retry
	maxUnverifiedWait = 4 * time.Hour // after this, a retrying sender's recipient is accepted unverified
	retryTTL          = 48 * time.Hour
	maxRetryEntries   = 100_000
)

// inExemptHour reports whether this is the one hour in four in which an unverified address is checked despite an
// ongoing directory harvest. Otherwise a legitimate sender in the attacker's network would never get through. The
// hour varies between periods, because some servers retry exactly every four hours.
func inExemptHour(to mail.Address, now mail.Time) bool {
	hour, sum := now.Std().Unix()/3600, fnv.New32a()
	fmt.Fprint(sum, hour/4, to)
	return int64(sum.Sum32()>>30) == hour%4
}

// handleHarvest answers RCPT during a directory harvest attack. Nonexistent and unverified recipients get the same
// deferral, so the attacker learns nothing.
//
// Legitimate senders also write to the domain. If callout is set, the recipient is verified in the background, so
// that a retry succeeds. A retry waits for its callout, and is also accepted if the customer's server does not reveal
// which users exist. In the address's exempt hour, such a server's recipient is accepted immediately.
func (tx *Transaction) handleHarvest(ctx context.Context, rcpt *recipient, status learned.Status, callout bool) error {
	if status == learned.Unknown {
		tx.countRecipient(rcpt, false)
		tx.noteRefusal(rcpt, resolver.Harvest)
		return tx.reject("harvest", policy.CauseHarvesting, replyHarvest, harvestReason)
	}
	if !callout || tx.dryRun != nil {
		return tx.deferHarvest(rcpt)
	}
	waited := tx.filter.retries.waited(tx.client.From, rcpt.addr, time.Now())
	exempt, retry := inExemptHour(rcpt.addr, tx.filter.deps.Now()), waited >= minRetryDelay
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !exempt && !retry {
		cancel()
	}
	switch result := tx.verify(ctx, rcpt, waited); {
	case retry && result.Outcome != probe.Pending && (result.Outcome != probe.NoSuchUser || tx.mayLackUsers(rcpt, result)),
		exempt && result.Outcome > probe.NoSuchUser && result.Reply.Code != 0: // code 0 means that the server was never queried
		return tx.handleCallout(rcpt, result)
	case result.Outcome == probe.Pending && rcpt.hasWaitedEnough(waited):
		return nil
	}
	return tx.deferHarvest(rcpt)
}

// isRetry reports whether the sender has returned after the recipient was deferred unverified.
func (tx *Transaction) isRetry(rcpt *recipient) bool {
	return tx.filter.retries.waited(tx.client.From, rcpt.addr, time.Now()) >= minRetryDelay
}

// harvestReason is the reason in the history for a recipient that harvest protection deferred.
const harvestReason = "too many attempts to reach unknown recipients"

// deferHarvest defers an unverified recipient, and remembers it for the sender's retry.
func (tx *Transaction) deferHarvest(rcpt *recipient) error {
	if tx.dryRun == nil {
		tx.filter.retries.record(tx.client.From, rcpt.addr, time.Now())
	}
	tx.noteRefusal(rcpt, resolver.Harvest)
	return tx.reject("harvest", policy.CauseHarvesting, replyHarvest, harvestReason)
}

// hasWaitedEnough reports whether to accept a recipient that still cannot be verified. Otherwise a long attack could
// make legitimate mail expire in its sender's queue.
func (rcpt *recipient) hasWaitedEnough(waited time.Duration) bool {
	return waited >= maxUnverifiedWait && rcpt.rules.Recipients != policy.Required
}

// countAtDomain counts a recipient as unknown for its domain, but not for the client, which may be innocent.
func (tx *Transaction) countAtDomain(rcpt *recipient) {
	if !tx.client.Upstream {
		tx.filter.recorder.CountUnknownAtDomain(rcpt.account.Login, rcpt.domain)
	}
}

// logHarvest logs that a domain is under attack, at most once per harvest window.
func (tx *Transaction) logHarvest(rcpt *recipient) {
	if tx.dryRun == nil && tx.filter.harvestLog.isDue(rcpt.domain, time.Now()) {
		tx.filter.deps.Log.Warn("directory harvest protection is active; unverified recipients are deferred", "account", rcpt.account.Login, "domain", rcpt.domain)
	}
}

// harvestLog remembers the domains whose attack has been logged in the current window.
type harvestLog struct {
	mu      sync.Mutex // guards the fields below
	start   time.Time
	domains map[mail.Domain]bool // at most one entry per hosted domain
}

func (l *harvestLog) isDue(domain mail.Domain, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.start) >= learned.HarvestWindow {
		l.start, l.domains = now, map[mail.Domain]bool{}
	}
	due := !l.domains[domain]
	l.domains[domain] = true
	return due
}

// retryTable remembers when this node first deferred an unverified recipient for a sender. Mail servers retry, and
// most harvesters do not. A lost entry delays the mail by one more retry.
type retryTable struct {
	mu    sync.Mutex // guards the fields below
	first map[uint64]deferral
	order []uint64 // the keys of first, from which one is picked for eviction
}

// deferral is an entry of a retryTable.
type deferral struct {
	at       int64     // Unix time
	nextSync mail.Time // for an unlisted recipient, ListSync.NextSync at that time
}

func (d deferral) age(now time.Time) time.Duration { return now.Sub(time.Unix(d.at, 0)) }

// retryKey uses only the sender's domain, because some servers vary the local part between attempts.
func retryKey(from, to mail.Address) uint64 {
	sum := fnv.New64a()
	fmt.Fprint(sum, from.Domain(), " ", to)
	return sum.Sum64()
}

// get returns the first deferral, if there was one within retryTTL.
func (t *retryTable) get(key uint64, now time.Time) (deferral, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d, ok := t.first[key]
	return d, ok && d.age(now) < retryTTL
}

// waited returns the time since the first deferral, or 0 if there was none within retryTTL.
func (t *retryTable) waited(from, to mail.Address, now time.Time) time.Duration {
	if d, ok := t.get(retryKey(from, to), now); ok {
		return d.age(now)
	}
	return 0
}

// forget makes the sender's next attempt count as its first.
func (t *retryTable) forget(key uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.first[key]; ok {
		t.first[key] = deferral{} // expired; the key stays in order
	}
}

// record notes a deferral under its retryKey.
func (t *retryTable) record(from, to mail.Address, now time.Time) { t.add(retryKey(from, to), now, 0) }

// add notes a deferral, unless it has an earlier one. A full table evicts an arbitrary entry instead of the oldest, so
// that even a sender with long retry intervals has a chance to be remembered during a flood.
func (t *retryTable) add(key uint64, now time.Time, nextSync mail.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d, ok := t.first[key]
	switch {
	case ok && d.age(now) < retryTTL:
		return
	case ok:
	case t.first == nil:
		t.first, t.order = map[uint64]deferral{}, []uint64{key}
	case len(t.order) < maxRetryEntries:
		t.order = append(t.order, key)
	default:
		i := (key + uint64(now.Unix())) % maxRetryEntries
		delete(t.first, t.order[i])
		t.order[i] = key
	}
	t.first[key] = deferral{now.Unix(), nextSync}
}

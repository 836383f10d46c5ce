package filter

import (
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// deferredRecipients are recipients for whom a message was put off that others would have. SMTP has one reply
// for all, so the others wait as well, and would for ever if that does not end. When it comes again,
// these are therefore put off once when they are named: the others have it then, and it comes for
// these alone.
type deferredRecipients struct {
	mu         sync.Mutex // guards who
	deferredAt map[deferralKey]time.Time
}

type deferralKey struct{ from, to mail.Address }

// Limits of waiting. Who is forgotten holds up the others once more.
const (
	maxDeferred = 10_000
	deferralTTL = 24 * time.Hour // more than the time between two attempts of any sender
)

// record notes for whom a message is put off, if not for all.
func (d *deferredRecipients) record(from mail.Address, to []recipient, outcomes []policy.Outcome, now time.Time) {
	var keys []deferralKey
	for i := range outcomes {
		if outcomes[i].Verdict == policy.Defer {
			keys = append(keys, deferralKey{from, to[i].addr})
		}
	}
	if len(keys) == len(outcomes) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		if d.deferredAt == nil || len(d.deferredAt) >= maxDeferred {
			d.deferredAt = map[deferralKey]time.Time{}
		}
		d.deferredAt[key] = now
	}
}

// take reports whether a recipient is one of them, and forgets him.
func (d *deferredRecipients) take(from, to mail.Address, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, ok := d.deferredAt[deferralKey{from, to}]
	delete(d.deferredAt, deferralKey{from, to})
	return ok && now.Sub(at) < deferralTTL
}

package filter

import (
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// deferredRecipients remembers the recipients for whom a message was deferred after DATA while its other recipients
// were not. SMTP has a single reply after DATA, so the others are delayed too, possibly indefinitely. On the retry,
// the remembered recipients are therefore deferred once at RCPT. The others then receive the message, and the
// sender retries the rest separately.
type deferredRecipients struct {
	mu         sync.Mutex // guards deferredAt
	deferredAt map[deferralKey]time.Time
}

type deferralKey struct{ from, to mail.Address }

// Limits of deferredRecipients. A lost entry only delays the other recipients by one more retry.
const (
	maxDeferred = 10_000
	deferralTTL = 24 * time.Hour // longer than any sender's retry interval
)

// record remembers the recipients with a Defer verdict, unless all recipients have it.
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

// take reports whether the recipient is remembered for this sender, and removes the entry.
func (d *deferredRecipients) take(from, to mail.Address, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, ok := d.deferredAt[deferralKey{from, to}]
	delete(d.deferredAt, deferralKey{from, to})
	return ok && now.Sub(at) < deferralTTL
}

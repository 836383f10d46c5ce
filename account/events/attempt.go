package events

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of what is kept of calls.
const (
	MaxStoredAttempts = 50  // of a webhook
	MaxResponseBytes  = 300 // bytes of an answer
)

// retryDelays lie between the tries of one event: 27 hours and a half in all.
var retryDelays = [...]time.Duration{5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour, 10 * time.Hour, 10 * time.Hour}

// Attempt is one try to tell a webhook of an event.
type Attempt struct {
	At       mail.Time     `cbor:"1,keyasint"`
	Event    Position      `cbor:"2,keyasint,omitzero"`
	Kind     Kind          `cbor:"3,keyasint"`
	Status   int           `cbor:"4,keyasint,omitempty"` // of HTTP; 0: there was no answer
	Response string        `cbor:"5,keyasint,omitempty"` // how a refusal began, or why there was no answer
	Duration time.Duration `cbor:"6,keyasint,omitempty"`
	By       string        `cbor:"7,keyasint,omitempty"` // who made it by hand
}

// Succeeded reports whether the event has arrived.
func (a *Attempt) Succeeded() bool { return a.Status/100 == 2 }

// Attempts reads the latest of a webhook, the newest first.
func (r Reader) Attempts(h *Hook) (attempts []Attempt, err error) {
	for n := h.AttemptCount; n > 0 && h.AttemptCount-n < MaxStoredAttempts; n-- {
		var a Attempt
		found, err := r.get(key(attemptPrefix, h.Login, h.Number, n%MaxStoredAttempts), &a, "")
		if err != nil && !isUndecodable(err) {
			return nil, err
		}
		if found && err == nil {
			attempts = append(attempts, a)
		}
	}
	return attempts, nil
}

func (h *Hook) recordAttempts(tx kv.Tx, attempts ...Attempt) error {
	for _, a := range attempts {
		if len(a.Response) > MaxResponseBytes || len(attempts) > MaxStoredAttempts {
			return mail.Fail(mail.Invalid, fmt.Sprintf("at most %d webhook deliveries can be recorded at once, each with %d bytes of its response", MaxStoredAttempts, MaxResponseBytes))
		}
		h.AttemptCount++
		if err := tx.Set(key(attemptPrefix, h.Login, h.Number, h.AttemptCount%MaxStoredAttempts), kv.Encode(a)); err != nil {
			return err
		}
	}
	return nil
}

// RecordProgress says how far the leader has come with a webhook. It is made after the calls: who dies in between has them
// made again. mail.Conflict: somebody else has reported or resumed since the webhook was read.
type RecordProgress struct {
	Hook     HookID    `cbor:"1,keyasint"`
	Version  uint64    `cbor:"2,keyasint"`           // as it was read
	Position Position  `cbor:"3,keyasint,omitzero"`  // all up to here have arrived, or are not wanted
	Attempts []Attempt `cbor:"4,keyasint,omitempty"` // the latest; only the last one may have failed
}

// Apply does it.
func (c RecordProgress) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		if c.Version != h.Version || h.StopReason != "" {
			return mail.Fail(mail.Conflict, fmt.Sprintf("webhook %d of account %s was changed concurrently", h.Number, h.Login))
		}
		h.Version, h.Position = h.Version+1, c.Position
		if len(c.Attempts) == 0 || c.Attempts[0].Succeeded() {
			h.Failures, h.FailingSince, h.RetryAt = 0, 0, 0
		}
		if len(c.Attempts) > 0 {
			if h.LastAttempt = c.Attempts[len(c.Attempts)-1]; !h.LastAttempt.Succeeded() {
				h.recordFailure(now)
			}
		}
		return h.recordAttempts(tx, c.Attempts...)
	})
}

func (h *Hook) recordFailure(now mail.Time) {
	if h.Failures++; h.Failures == 1 {
		h.FailingSince = now
	}
	switch {
	case h.LastAttempt.Status == 410:
		h.RetryAt, h.StopReason, h.NoticePending = 0, StopGone, true
	case h.Failures > len(retryDelays):
		h.RetryAt, h.StopReason, h.NoticePending = 0, StopRetriesExhausted, true
	default:
		h.RetryAt = now.Add(retryDelays[h.Failures-1])
	}
}

// RecordManualAttempt notes a call that somebody has made by hand. It changes nothing of where the webhook stands.
type RecordManualAttempt struct {
	Hook    HookID  `cbor:"1,keyasint"`
	Attempt Attempt `cbor:"2,keyasint"`
}

// Apply does it.
func (c RecordManualAttempt) Apply(tx kv.Tx, _ mail.Time) (Result, error) {
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error { return h.recordAttempts(tx, c.Attempt) })
}

// MarkNotified notes that the owner of a webhook has a letter about its end; the same command queues that.
// mail.NotFound: he has had it, or has resumed the webhook.
type MarkNotified struct {
	Hook    HookID `cbor:"1,keyasint"`
	Version uint64 `cbor:"2,keyasint"`
}

// Apply does it.
func (c MarkNotified) Apply(tx kv.Tx) error {
	_, err := c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		if !h.NoticePending || h.Version != c.Version {
			return mail.Fail(mail.NotFound, fmt.Sprintf("no notification is pending for webhook %d of account %s", h.Number, h.Login))
		}
		h.NoticePending = false
		return nil
	})
	return err
}

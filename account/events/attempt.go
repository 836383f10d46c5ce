package events

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of the stored delivery attempts.
const (
	MaxStoredAttempts = 50  // per webhook
	MaxResponseBytes  = 300 // bytes kept of a response
)

// retryDelays are the waits between the delivery attempts for one event, about 27.5 hours in total.
var retryDelays = [...]time.Duration{5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour, 10 * time.Hour, 10 * time.Hour}

// Attempt is one attempt to deliver an event to a webhook.
type Attempt struct {
	At       mail.Time     `cbor:"1,keyasint"`
	Event    Position      `cbor:"2,keyasint,omitzero"`
	Kind     Kind          `cbor:"3,keyasint"`
	Status   int           `cbor:"4,keyasint,omitempty"` // HTTP status; 0 if there was no response
	Response string        `cbor:"5,keyasint,omitempty"` // start of an error response, or why there was no response
	Duration time.Duration `cbor:"6,keyasint,omitempty"`
	By       string        `cbor:"7,keyasint,omitempty"` // who requested a manual attempt; empty otherwise
	Cause    Cause         `cbor:"8,keyasint,omitempty"` // why it failed
}

// Succeeded reports whether the endpoint returned a 2xx status.
func (a *Attempt) Succeeded() bool { return a.Status/100 == 2 }

// Attempts returns a webhook's stored attempts, newest first.
func (r Reader) Attempts(h *Hook) (attempts []Attempt, err error) {
	for n := h.AttemptCount; n > 0 && h.AttemptCount-n < MaxStoredAttempts; n-- {
		var a Attempt
		found, err := r.get(key(attemptPrefix, h.Login, h.Number, n%MaxStoredAttempts), &a, "")
		if err != nil && !mail.IsUndecodable(err) {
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
			return mail.Failf(mail.Invalid, "at most %d webhook deliveries can be recorded at once, each with %d bytes of its response", MaxStoredAttempts, MaxResponseBytes)
		}
		h.AttemptCount++
		if err := tx.Set(key(attemptPrefix, h.Login, h.Number, h.AttemptCount%MaxStoredAttempts), kv.Encode(a)); err != nil {
			return err
		}
	}
	return nil
}

// RecordProgress is the command that records the leader's deliveries to a webhook. It is proposed after the
// requests, so a crash in between causes them to be repeated.
type RecordProgress struct {
	Hook     HookID    `cbor:"1,keyasint"`
	Version  uint64    `cbor:"2,keyasint"`           // Hook.Version when the webhook was read
	Position Position  `cbor:"3,keyasint,omitzero"`  // all events up to here were delivered or filtered out
	Attempts []Attempt `cbor:"4,keyasint,omitempty"` // the latest attempts; only the last may have failed
}

// Apply advances the webhook and, after a failure, schedules a retry or stops it. It returns mail.Conflict if the
// webhook was advanced, stopped or resumed since it was read.
func (c RecordProgress) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		if c.Version != h.Version || h.StopReason != "" {
			return mail.Failf(mail.Conflict, "webhook %d of account %s was changed concurrently", h.Number, h.Login)
		}
		h.Version, h.Position = h.Version+1, c.Position
		if len(c.Attempts) == 0 || c.Attempts[0].Succeeded() {
			h.Failures, h.FailingSince, h.RetryAt = 0, 0, 0
		}
		if len(c.Attempts) > 0 {
			h.LastAttempt = c.Attempts[len(c.Attempts)-1]
			h.LastAttempt.Cause = ""
			if !h.LastAttempt.Succeeded() {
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

// RecordManualAttempt is the command that records a manually requested delivery. It does not change the webhook's
// position or state.
type RecordManualAttempt struct {
	Hook    HookID  `cbor:"1,keyasint"`
	Attempt Attempt `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c RecordManualAttempt) Apply(tx kv.Tx, _ mail.Time) (Result, error) {
	return c.Hook.update(tx, func(_ *Feed, h *Hook) error { return h.recordAttempts(tx, c.Attempt) })
}

// MarkNotified records that the customer was notified of a stopped webhook. The same transaction queues the notice.
type MarkNotified struct {
	Hook    HookID `cbor:"1,keyasint"`
	Version uint64 `cbor:"2,keyasint"`
}

// Apply clears NoticePending. It returns mail.NotFound if the notice was already sent or the webhook was resumed.
func (c MarkNotified) Apply(tx kv.Tx) error {
	_, err := c.Hook.update(tx, func(_ *Feed, h *Hook) error {
		if !h.NoticePending || h.Version != c.Version {
			return mail.Failf(mail.NotFound, "no notification is pending for webhook %d of account %s", h.Number, h.Login)
		}
		h.NoticePending = false
		return nil
	})
	return err
}

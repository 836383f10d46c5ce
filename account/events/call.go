package events

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of what is kept of calls.
const (
	KeptCalls = 50  // of a webhook
	MaxWords  = 300 // bytes of an answer
)

// pauses lie between the tries of one event: 27 hours and a half in all.
var pauses = [...]time.Duration{5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour, 10 * time.Hour, 10 * time.Hour}

// Call is one try to tell a webhook of an event.
type Call struct {
	At     mail.Time     `cbor:"1,keyasint"`
	Event  Place         `cbor:"2,keyasint,omitzero"`
	Kind   Kind          `cbor:"3,keyasint"`
	Status int           `cbor:"4,keyasint,omitempty"` // of HTTP; 0: there was no answer
	Words  string        `cbor:"5,keyasint,omitempty"` // how a refusal began, or why there was no answer
	Took   time.Duration `cbor:"6,keyasint,omitempty"`
	By     string        `cbor:"7,keyasint,omitempty"` // who made it by hand
}

// Taken reports whether the event has arrived.
func (c *Call) Taken() bool { return c.Status/100 == 2 }

// Calls reads the latest of a webhook, the newest first.
func (r Reader) Calls(h *Hook) (all []Call, err error) {
	for n := h.Calls; n > 0 && h.Calls-n < KeptCalls; n-- {
		var c Call
		there, err := r.get(key(callRows, h.Login, h.Number, n%KeptCalls), &c, "")
		if err != nil && !undecodable(err) {
			return nil, err
		}
		if there && err == nil {
			all = append(all, c)
		}
	}
	return all, nil
}

func (h *Hook) note(tx kv.Tx, calls ...Call) error {
	for _, c := range calls {
		if len(c.Words) > MaxWords || len(calls) > KeptCalls {
			return mail.Fail(mail.Invalid, fmt.Sprintf("at most %d webhook deliveries can be recorded at once, each with %d bytes of its response", KeptCalls, MaxWords))
		}
		h.Calls++
		if err := tx.Set(key(callRows, h.Login, h.Number, h.Calls%KeptCalls), kv.Encode(c)); err != nil {
			return err
		}
	}
	return nil
}

// Report says how far the leader has come with a webhook. It is made after the calls: who dies in between has them
// made again. mail.Conflict: somebody else has reported or resumed since the webhook was read.
type Report struct {
	Hook  Which  `cbor:"1,keyasint"`
	Turn  uint64 `cbor:"2,keyasint"`           // as it was read
	At    Place  `cbor:"3,keyasint,omitzero"`  // all up to here have arrived, or are not wanted
	Calls []Call `cbor:"4,keyasint,omitempty"` // the latest; only the last one may have failed
}

// Apply does it.
func (c Report) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return c.Hook.change(tx, func(_ *Feed, h *Hook) error {
		if c.Turn != h.Turn || h.Stopped != "" {
			return mail.Fail(mail.Conflict, fmt.Sprintf("webhook %d of account %s was changed concurrently", h.Number, h.Login))
		}
		h.Turn, h.At = h.Turn+1, c.At
		if len(c.Calls) == 0 || c.Calls[0].Taken() {
			h.Failures, h.Failing, h.Due = 0, 0, 0
		}
		if len(c.Calls) > 0 {
			if h.Last = c.Calls[len(c.Calls)-1]; !h.Last.Taken() {
				h.failed(now)
			}
		}
		return h.note(tx, c.Calls...)
	})
}

func (h *Hook) failed(now mail.Time) {
	if h.Failures++; h.Failures == 1 {
		h.Failing = now
	}
	switch {
	case h.Last.Status == 410:
		h.Due, h.Stopped, h.Owed = 0, Gone, true
	case h.Failures > len(pauses):
		h.Due, h.Stopped, h.Owed = 0, GivenUp, true
	default:
		h.Due = now.Add(pauses[h.Failures-1])
	}
}

// Tried notes a call that somebody has made by hand. It changes nothing of where the webhook stands.
type Tried struct {
	Hook Which `cbor:"1,keyasint"`
	Call Call  `cbor:"2,keyasint"`
}

// Apply does it.
func (c Tried) Apply(tx kv.Tx, _ mail.Time) (Done, error) {
	return c.Hook.change(tx, func(_ *Feed, h *Hook) error { return h.note(tx, c.Call) })
}

// Told notes that the owner of a webhook has a letter about its end; the same command queues that.
// mail.NotFound: he has had it, or has resumed the webhook.
type Told struct {
	Hook Which  `cbor:"1,keyasint"`
	Turn uint64 `cbor:"2,keyasint"`
}

// Note does it.
func (c Told) Note(tx kv.Tx) error {
	_, err := c.Hook.change(tx, func(_ *Feed, h *Hook) error {
		if !h.Owed || h.Turn != c.Turn {
			return mail.Fail(mail.NotFound, fmt.Sprintf("no notification is pending for webhook %d of account %s", h.Number, h.Login))
		}
		h.Owed = false
		return nil
	})
	return err
}

// Package scanner asks spam and virus engines about a message: Rspamd, clamd and milters.
//
// An Engine gives a Result whatever happens: what hangs, answers garbage or is not there is
// bounded in time and memory, counted, and logged once. The three protocols stand in
// rspamd.go, clamd.go and milter.go; what they have in common is here.
package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Engine is one engine as its settings name it. It is safe for use by many goroutines.
type Engine struct {
	name  string
	rules rules
	asker asker

	places  chan struct{} // one for each message that the engine may have at a time
	waiting atomic.Int64  // messages without a place

	record  *record
	memory  *memory
	metrics *metrics
}

// asker speaks the protocol of an engine.
type asker interface {
	// ask returns when nobody reads the message any more, soon after ctx has ended. Its
	// errors are a *failure where more is known than that the engine did not do well.
	ask(ctx context.Context, v *Visit, m Message) (Result, error)
	// close ends connections that are not in use.
	close()
}

// rules are the settings that all engines have; config.go tells them.
type rules struct {
	Address      string
	Timeout      time.Duration
	MaxMessage   mail.Size
	WhenDown     string
	WhenTooLarge string
	Connections  int
	Waiting      int
}

// failure is an error that says why a message was not looked at.
type failure struct {
	missed Missed
	err    error
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// errNoTime is no fault of the engine: those before it have used up the time.
var errNoTime = fail(Late, "timed out before the scan started")

func fail(missed Missed, format string, args ...any) error {
	return &failure{missed, fmt.Errorf(format, args...)}
}

// Name is the engine's name: rspamd, clamd, or that of a milter.
func (e *Engine) Name() string { return e.name }

// Needed reports whether mail waits for the engine while it is down.
func (e *Engine) Needed() bool { return e.rules.WhenDown == deferIt }

// Ask asks the engine about a message. It takes at most twice the engine's timeout, half of that
// to wait for a place, and ends soon after ctx.
func (e *Engine) Ask(ctx context.Context, v *Visit, m Message) Result {
	r, err := e.try(ctx, v, m)
	if err != nil {
		r = e.missed(ctx, v, m, err)
	} else {
		e.record.well(time.Now())
	}
	r.Engine = e.name
	e.metrics.answers.WithLabelValues(e.name, cmp.Or(string(r.Missed), answered)).Inc()
	return r
}

// missed is the result where the engine has not looked at the message.
func (e *Engine) missed(ctx context.Context, v *Visit, m Message, err error) Result {
	r := Result{Missed: missedBy(err), Why: clean(err.Error())}
	hopeless := r.Missed == TooLarge
	switch {
	case hopeless, r.Missed == Unread, errors.Is(err, errNoTime):
	case errors.Is(ctx.Err(), context.Canceled): // who wanted to know has gone
	default:
		e.record.ill(r.Missed, err, e.rules.WhenDown, time.Now())
		if r.Missed == Late || r.Missed == Broken {
			hopeless = e.memory.failed(e.name, m, e.record.lastAnswer(), time.Now())
		}
	}
	switch {
	case hopeless && (e.rules.WhenTooLarge == strict || e.rules.WhenTooLarge == quarantine && !v.Outbound):
		r.Action = Quarantine
	case hopeless, e.rules.WhenDown == pass && r.Missed != Unread:
	default:
		r.Action = Defer
		r.Reply = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked right now; please send it again later"}
	}
	return r
}

// try asks if the message may go to the engine at all, and there is a place for it.
func (e *Engine) try(ctx context.Context, v *Visit, m Message) (Result, error) {
	if ctx.Err() != nil {
		return Result{}, errNoTime
	}
	if m.Size > int64(e.rules.MaxMessage) {
		return Result{}, fail(TooLarge, "message size %s exceeds max_message (%s)", mail.Size(m.Size), e.rules.MaxMessage)
	}
	if err := e.enter(ctx); err != nil {
		return Result{}, err
	}
	defer func() { <-e.places }()
	began := time.Now()
	defer func() { e.metrics.seconds.WithLabelValues(e.name).Add(time.Since(began).Seconds()) }()
	ctx, cancel := context.WithTimeout(ctx, e.rules.Timeout)
	defer cancel()
	r, err := e.asker.ask(ctx, v, m)
	if err != nil && ctx.Err() != nil && missedBy(err) == Broken {
		// What the end of the time did to a connection tells nobody anything.
		err = fail(Late, "timed out after %s", time.Since(began).Round(time.Millisecond))
	}
	return r, err
}

// enter waits for a place.
func (e *Engine) enter(ctx context.Context) error {
	select {
	case e.places <- struct{}{}:
		return nil
	default:
	}
	defer e.waiting.Add(-1)
	if n := e.waiting.Add(1); n > int64(e.rules.Waiting) {
		return fail(Busy, "%d messages are already waiting", n-1)
	}
	ctx, cancel := context.WithTimeout(ctx, e.rules.Timeout)
	defer cancel()
	select {
	case e.places <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fail(Busy, "timed out while all %d connections were busy", cap(e.places))
	}
}

// missedBy is the kind of an error of ask.
func missedBy(err error) Missed {
	var f *failure
	switch {
	case errors.Is(err, errUnread):
		return Unread
	case errors.As(err, &f):
		return f.missed
	}
	return Broken
}

// network is the kind of an address: HOST:PORT, or the path of a socket.
func network(address string) string {
	if path.IsAbs(address) {
		return "unix"
	}
	return "tcp"
}

// connect reaches an engine.
func connect(ctx context.Context, h host.Net, address string) (net.Conn, error) {
	c, err := h.Dial(ctx, network(address), netip.Addr{}, address)
	if err != nil && ctx.Err() != nil {
		return nil, err
	}
	if err != nil {
		return nil, fail(Down, "cannot connect: %w", err)
	}
	return c, nil
}

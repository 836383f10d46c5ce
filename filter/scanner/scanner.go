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

// Scanner is one engine as its settings name it. It is safe for use by many goroutines.
type Scanner struct {
	name     string
	settings settings
	client   client

	slots   chan struct{} // one for each message that the engine may have at a time
	waiting atomic.Int64  // messages without a place

	health   *health
	failures *failureTracker
	metrics  *metrics
}

// client speaks the protocol of an engine.
type client interface {
	// scan returns when nobody reads the message any more, soon after ctx has ended. Its
	// errors are a *failure where more is known than that the engine did not do well.
	scan(ctx context.Context, env *Envelope, m Message) (Result, error)
	// close ends connections that are not in use.
	close()
}

// settings are the settings that all engines have; config.go tells them.
type settings struct {
	Address      string
	Timeout      time.Duration
	MaxMessage   mail.Size
	WhenDown     string
	WhenTooLarge string
	Connections  int
	MaxWaiting   int
}

// scanError is an error that says why a message was not looked at.
type scanError struct {
	kind Failure
	err  error
}

func (e *scanError) Error() string { return e.err.Error() }
func (e *scanError) Unwrap() error { return e.err }

// errDeadlinePassed is no fault of the engine: those before it have used up the time.
var errDeadlinePassed = scanErrorf(TimedOut, "timed out before the scan started")

func scanErrorf(kind Failure, format string, args ...any) error {
	return &scanError{kind, fmt.Errorf(format, args...)}
}

// Name is the engine's name: rspamd, clamd, or that of a milter.
func (s *Scanner) Name() string { return s.name }

// IsRequired reports whether mail waits for the engine while it is down.
func (s *Scanner) IsRequired() bool { return s.settings.WhenDown == policyDefer }

// Scan asks the engine about a message. It takes at most twice the engine's timeout, half of that
// to wait for a place, and ends soon after ctx.
func (s *Scanner) Scan(ctx context.Context, env *Envelope, m Message) Result {
	r, err := s.tryScan(ctx, env, m)
	if err != nil {
		r = s.failureResult(ctx, env, m, err)
	} else {
		s.health.recordSuccess(time.Now())
	}
	r.Scanner = s.name
	s.metrics.results.WithLabelValues(s.name, cmp.Or(string(r.Failure), labelAnswered)).Inc()
	return r
}

// failureResult is the result where the engine has not looked at the message.
func (s *Scanner) failureResult(ctx context.Context, env *Envelope, m Message, err error) Result {
	r := Result{Failure: failureOf(err), FailureText: sanitize(err.Error())}
	unscannable := r.Failure == TooLarge
	switch {
	case unscannable, r.Failure == ReadError, errors.Is(err, errDeadlinePassed):
	case errors.Is(ctx.Err(), context.Canceled): // who wanted to know has gone
	default:
		s.health.recordFailure(r.Failure, err, s.settings.WhenDown, time.Now())
		if r.Failure == TimedOut || r.Failure == ProtocolError {
			unscannable = s.failures.record(s.name, m, s.health.lastSuccess(), time.Now())
		}
	}
	switch {
	case unscannable && (s.settings.WhenTooLarge == policyStrict || s.settings.WhenTooLarge == policyQuarantine && !env.Outbound):
		r.Action = Quarantine
	case unscannable, s.settings.WhenDown == policyPass && r.Failure != ReadError:
	default:
		r.Action = Defer
		r.Reply = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked right now; please send it again later"}
	}
	return r
}

// tryScan asks if the message may go to the engine at all, and there is a place for it.
func (s *Scanner) tryScan(ctx context.Context, env *Envelope, m Message) (Result, error) {
	if ctx.Err() != nil {
		return Result{}, errDeadlinePassed
	}
	if m.Size > int64(s.settings.MaxMessage) {
		return Result{}, scanErrorf(TooLarge, "message size %s exceeds max_message (%s)", mail.Size(m.Size), s.settings.MaxMessage)
	}
	if err := s.acquireSlot(ctx); err != nil {
		return Result{}, err
	}
	defer func() { <-s.slots }()
	start := time.Now()
	defer func() { s.metrics.seconds.WithLabelValues(s.name).Add(time.Since(start).Seconds()) }()
	ctx, cancel := context.WithTimeout(ctx, s.settings.Timeout)
	defer cancel()
	r, err := s.client.scan(ctx, env, m)
	if err != nil && ctx.Err() != nil && failureOf(err) == ProtocolError {
		// What the end of the time did to a connection tells nobody anything.
		err = scanErrorf(TimedOut, "timed out after %s", time.Since(start).Round(time.Millisecond))
	}
	return r, err
}

// acquireSlot waits for a place.
func (s *Scanner) acquireSlot(ctx context.Context) error {
	select {
	case s.slots <- struct{}{}:
		return nil
	default:
	}
	defer s.waiting.Add(-1)
	if n := s.waiting.Add(1); n > int64(s.settings.MaxWaiting) {
		return scanErrorf(Busy, "%d messages are already waiting", n-1)
	}
	ctx, cancel := context.WithTimeout(ctx, s.settings.Timeout)
	defer cancel()
	select {
	case s.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return scanErrorf(Busy, "timed out while all %d connections were busy", cap(s.slots))
	}
}

// failureOf is the kind of an error of ask.
func failureOf(err error) Failure {
	var e *scanError
	switch {
	case errors.Is(err, errMessageRead):
		return ReadError
	case errors.As(err, &e):
		return e.kind
	}
	return ProtocolError
}

// network is the kind of an address: HOST:PORT, or the path of a socket.
func network(address string) string {
	if path.IsAbs(address) {
		return "unix"
	}
	return "tcp"
}

// dial reaches an engine.
func dial(ctx context.Context, h host.Net, address string) (net.Conn, error) {
	c, err := h.Dial(ctx, network(address), netip.Addr{}, address)
	if err != nil && ctx.Err() != nil {
		return nil, err
	}
	if err != nil {
		return nil, scanErrorf(Down, "cannot connect: %w", err)
	}
	return c, nil
}

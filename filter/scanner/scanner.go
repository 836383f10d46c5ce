// Package scanner submits messages to external spam and virus scanners: Rspamd, clamd and milters.
//
// A Manager holds one Scanner for each scanner in the Config. Given an Envelope and a Message, a Scanner always
// returns a Result. A scanner that hangs, sends garbage or is down costs bounded time and memory. Its failures are
// counted, and their logging is rate-limited. The protocols are implemented in rspamd.go, clamd.go and milter.go,
// and the common logic in scanner.go.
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

// Scanner is one configured spam or virus scanner. It is safe for concurrent use.
type Scanner struct {
	name     string
	settings settings
	client   client

	slots   chan struct{} // semaphore that limits concurrent scans
	waiting atomic.Int64  // number of messages waiting for a slot

	health   *health
	failures *failureTracker
	metrics  *metrics
}

// client implements the protocol of one kind of scanner.
type client interface {
	// scan submits a message. It returns promptly when ctx is done, but only after all reads of the message have
	// finished. The error is a *scanError if a cause more specific than ProtocolError is known.
	scan(ctx context.Context, env *Envelope, m Message) (Result, error)
	// close closes idle connections.
	close()
}

// settings holds the settings common to all scanners. They are documented in config.go.
type settings struct {
	Address           string
	Timeout           time.Duration
	MaxMessage        mail.Size
	UnavailableAction string
	OversizeAction    string
	Connections       int
	MaxWaiting        int
}

// scanError is a scan error with a known kind of Failure.
type scanError struct {
	kind Failure
	err  error
}

func (e *scanError) Error() string { return e.err.Error() }
func (e *scanError) Unwrap() error { return e.err }

// errDeadlinePassed means that earlier scanners used up the available time. It does not count against this scanner.
var errDeadlinePassed = scanErrorf(TimedOut, "timed out before the scan started")

func scanErrorf(kind Failure, format string, args ...any) error {
	return &scanError{kind, fmt.Errorf(format, args...)}
}

// Name returns "rspamd", "clamd" or the name of a milter.
func (s *Scanner) Name() string { return s.name }

// IsRequired reports whether mail is deferred while the scanner is down.
func (s *Scanner) IsRequired() bool { return s.settings.UnavailableAction == policyDefer }

// Scan submits a message to the scanner. It takes at most twice the scanner's timeout: once to wait for a slot and
// once to scan. It returns promptly when ctx is done.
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

// failureResult records a failed scan and returns the result that unavailable_action or oversize_action prescribes.
func (s *Scanner) failureResult(ctx context.Context, env *Envelope, m Message, err error) Result {
	r := Result{Failure: failureOf(err), FailureText: sanitize(err.Error())}
	unscannable := r.Failure == TooLarge
	switch {
	case unscannable, r.Failure == ReadError, errors.Is(err, errDeadlinePassed):
	case errors.Is(ctx.Err(), context.Canceled): // canceled by the caller; not the scanner's fault
	default:
		s.health.recordFailure(r.Failure, err, s.settings.UnavailableAction, time.Now())
		if r.Failure == TimedOut || r.Failure == ProtocolError {
			unscannable = s.failures.record(s.name, m, s.health.lastSuccess(), time.Now())
		}
	}
	switch {
	case unscannable && (s.settings.OversizeAction == policyStrict || s.settings.OversizeAction == policyQuarantine && !env.Outbound):
		r.Action = Quarantine
	case unscannable, s.settings.UnavailableAction == policyPass && r.Failure != ReadError:
	default:
		r.Action = Defer
		r.Reply = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked right now; please send it again later"}
	}
	return r
}

// tryScan checks the size limit, waits for a slot and runs the scan with the scanner's timeout.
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
		// The timeout closed the connection, so the resulting I/O error would be misleading.
		err = scanErrorf(TimedOut, "timed out after %s", time.Since(start).Round(time.Millisecond))
	}
	return r, err
}

// acquireSlot waits for a scan slot. It fails with Busy on timeout or if too many messages are waiting.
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

// failureOf classifies an error from tryScan.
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

// network returns "unix" for a socket path and "tcp" for HOST:PORT.
func network(address string) string {
	if path.IsAbs(address) {
		return "unix"
	}
	return "tcp"
}

// dial connects to a scanner. A failure is reported as Down unless ctx is done.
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

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

// Sessions shows the SMTP sessions of all nodes.
type Sessions interface {
	Live(context.Context) wire.Live
	Watch(context.Context, smtptrace.Want) (*smtptrace.Viewer, error)
	// Audit notes who traces.
	Audit(ctx context.Context, by string, w smtptrace.Want) error
}

const (
	longestTrace = 24 * time.Hour
	auditTime    = 3 * time.Second // a trace does not wait for it
)

func (s *Server) registerTrace(a huma.API) {
	register(a, needs(anyRows, call("GET", "/live", "status", "live", "List the open SMTP sessions and traffic counters of all nodes", ScopeRead)), s.live)
	register(a, needs(anyRows, call("GET", "/trace", "status", "trace", "Trace matching SMTP sessions live on all nodes, without credentials or message content, as JSON lines of TraceLine", ScopeAdmin)), s.trace)
}

var errNoSessions = mail.Fail(mail.NotFound, "this server has no SMTP sessions")

func (s *Server) live(ctx context.Context, _ *struct{}) (*body[wire.Live], error) {
	if s.deps.Sessions == nil {
		return nil, errNoSessions
	}
	return &body[wire.Live]{s.deps.Sessions.Live(ctx)}, nil
}

func (s *Server) trace(ctx context.Context, in *wire.TraceQuery) (*huma.StreamResponse, error) {
	want, err := smtptrace.ParseWant(*in)
	if err != nil {
		return nil, err
	}
	lasts, err := mail.ParseDuration(cmp.Or(in.For, "1h"))
	if err != nil || lasts == 0 || lasts > longestTrace {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("for: invalid duration %q; use a value such as 30s or 10m, up to 24h", in.For))
	}
	if want.Account != "" {
		if _, err := s.accountOf(string(want.Account)); err != nil {
			return nil, err
		}
	}
	if s.deps.Sessions == nil {
		return nil, errNoSessions
	}
	return s.streamFlush(func(emit func(any) error, flush func()) error {
		ctx, cancel := context.WithTimeout(ctx, lasts)
		defer cancel()
		v, err := s.deps.Sessions.Watch(ctx, want)
		if err != nil {
			return err
		}
		var beside sync.WaitGroup
		defer beside.Wait()
		defer cancel()
		defer v.Close()
		beside.Go(func() { s.noteTrace(ctx, want) })
		why := make(chan error, 1)
		beside.Go(func() {
			why <- s.untilOver(ctx)
			cancel()
		})
		over := 0
		for in.Sessions == 0 || over < in.Sessions {
			l, ok := v.Next(ctx, flush)
			if !ok {
				break
			}
			if err := emit(l); err != nil {
				return err
			}
			if l.Kind == wire.TraceClose {
				over++
			}
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			return <-why
		}
		defer flush()
		return emit(wire.TraceLine{At: time.Now(), Node: s.deps.Name, Kind: wire.TraceEnd, Text: fmt.Sprintf("trace finished; completed sessions: %d", over)})
	}), nil
}

// untilOver waits until a trace has to end, and says why.
func (s *Server) untilOver(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.stopping:
		return mail.Fail(mail.Unavailable, fmt.Sprintf("the trace ended because node %s is shutting down", s.deps.Name))
	}
}

// noteTrace writes down who looks. Who wants to know why no mail is taken must be able to look without a leader, too.
func (s *Server) noteTrace(ctx context.Context, want smtptrace.Want) {
	by := callerOf(ctx).Name
	s.log.Info("SMTP trace started", "by", by, "of", want.String())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTime)
	defer cancel()
	if err := s.deps.Sessions.Audit(ctx, by, want); err != nil {
		s.log.Warn("cannot record the trace in the audit log", "by", by, "of", want.String(), "error", err)
	}
}

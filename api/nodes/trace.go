package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

// Tracer lists and traces the SMTP sessions of all nodes.
type Tracer interface {
	Live(context.Context) wire.Live
	Transfers(ctx context.Context, node, queue string) []wire.MessageTransfer
	Watch(context.Context, smtptrace.Filter) (*smtptrace.Viewer, error)
	// Audit records the start of a trace in the audit log.
	Audit(ctx context.Context, by string, filter smtptrace.Filter) error
}

const (
	maxTraceDuration = 24 * time.Hour
	auditTimeout     = 3 * time.Second // the trace starts without waiting for the audit record
)

// TraceHandler lists and traces live SMTP sessions.
type TraceHandler struct {
	Node     Node
	Tracer   Tracer // may be nil
	Log      *slog.Logger
	NodeName string          // this node's name
	Stopping <-chan struct{} // closed when the server shuts down

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *TraceHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "status")
	g.WithFreshness(endpoint.AllowStale).WithReadScope().Handle("GET", "/live", "live",
		"List the open SMTP sessions and traffic counters of all nodes", h.listLive)
	g.WithFreshness(endpoint.AllowStale).Handle("GET", "/trace", "trace",
		"Trace matching SMTP sessions live on all nodes, without credentials or message content, as JSON lines of TraceLine", h.trace)
}

var errNoSessions = mail.Fail(mail.NotFound, "this server has no SMTP sessions")

func (h *TraceHandler) listLive(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Live], error) {
	if h.Tracer == nil {
		return nil, errNoSessions
	}
	return endpoint.Respond(h.Tracer.Live(ctx)), nil
}

func (h *TraceHandler) trace(ctx context.Context, in *wire.TraceQuery) (*huma.StreamResponse, error) {
	filter, err := smtptrace.ParseFilter(*in)
	if err != nil {
		return nil, err
	}
	duration, err := mail.ParseDuration(cmp.Or(in.For, "1h"))
	if err != nil || duration == 0 || duration > maxTraceDuration {
		return nil, mail.InvalidField("for", "invalid duration %q; use a value such as 30s or 10m, up to 24h", in.For)
	}
	if filter.Account != "" {
		if _, err := endpoint.LookupAccount(h.Node.Directory(), filter.Account); err != nil {
			return nil, mail.InField("account", err)
		}
	}
	if h.Tracer == nil {
		return nil, errNoSessions
	}
	return h.Streams.StreamFlush(func(emit func(any) error, flush func()) error {
		ctx, cancel := context.WithTimeout(ctx, duration)
		defer cancel()
		v, err := h.Tracer.Watch(ctx, filter)
		if err != nil {
			return err
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		defer v.Close()
		wg.Go(func() { h.auditTrace(ctx, filter) })
		stopErr := make(chan error, 1)
		wg.Go(func() {
			stopErr <- h.waitForStop(ctx)
			cancel()
		})
		completed := 0
		for in.Sessions == 0 || completed < in.Sessions {
			l, ok := v.Next(ctx, flush)
			if !ok {
				break
			}
			if err := emit(l); err != nil {
				return err
			}
			if l.Kind == wire.TraceClose {
				completed++
			}
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			return <-stopErr
		}
		defer flush()
		return emit(wire.TraceLine{At: time.Now(), Node: h.NodeName, Kind: wire.TraceEnd, Text: fmt.Sprintf("trace finished; completed sessions: %d", completed)})
	}), nil
}

// waitForStop blocks until ctx is done or the server shuts down, and returns the reason.
func (h *TraceHandler) waitForStop(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-h.Stopping:
		return mail.Failf(mail.Unavailable, "the trace ended because node %s is shutting down", h.NodeName)
	}
}

// auditTrace logs who started a trace and records it in the audit log. A failure does not stop the trace, because
// an operator must be able to investigate why mail is not accepted even when the cluster has no leader.
func (h *TraceHandler) auditTrace(ctx context.Context, filter smtptrace.Filter) {
	by := endpoint.CallerOf(ctx).Name
	h.Log.Info("SMTP trace started", "by", by, "of", filter.String())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	if err := h.Tracer.Audit(ctx, by, filter); err != nil {
		h.Log.Warn("cannot record the trace in the audit log", "by", by, "of", filter.String(), "error", err)
	}
}

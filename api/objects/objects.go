// Package objects serves the API for object storage. Its endpoints act on the store in the nodes' configuration, so a
// request can never make a node contact another address.
package objects

import (
	"context"
	"log/slog"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Service controls the cluster's object storage. Errors are *mail.Error.
type Service interface {
	// Status returns the totals, the progress of the background work and each node's access.
	Status(ctx context.Context) (wire.ObjectStore, error)
	// Enable checks the store and starts uploading. It also ends a drain.
	Enable(ctx context.Context) error
	// Compact starts rewriting the objects that hold deleted mail.
	Compact(ctx context.Context) error
	// Drain starts moving all mail back to the nodes. Unless force is set, it fails if the mail does not fit.
	Drain(ctx context.Context, force bool) error
	// Disable releases a drained store.
	Disable(ctx context.Context) error
	// Adopt makes this cluster the owner, which alone may write and delete objects.
	Adopt(ctx context.Context, by string) error
}

// Handler serves the object storage endpoints.
type Handler struct {
	Service Service // nil if the node has none
	Log     *slog.Logger
}

type statusResponse = endpoint.Response[wire.ObjectStore]

var errNoService = mail.Fail(mail.Conflict, "this server does not support object storage")

// Register adds the object storage endpoints to the API.
func (h *Handler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "objects").Under("/objects")
	change := g.RequireRecentLogin()
	simple := func(verb, summary string, do func(Service, context.Context) error) {
		change.Handle("POST", "/"+verb, verb+"-objects", summary, func(ctx context.Context, _ *struct{}) (*statusResponse, error) {
			return h.change(ctx, verb, do)
		})
	}
	g.WithFreshness(endpoint.AllowStale).WithReadScope().Handle("GET", "", "get-objects", "Show the state of object storage", h.status)
	simple("enable", "Check the configured object store and start moving old mail to it", Service.Enable)
	simple("compact", "Start freeing the space of deleted mail in the object store", Service.Compact)
	simple("disable", "Stop using a drained object store", Service.Disable)
	simple("adopt", "Make this cluster the owner of the object store, after a rescue or salvage", func(s Service, ctx context.Context) error {
		return s.Adopt(ctx, endpoint.CallerOf(ctx).Name)
	})
	change.Handle("POST", "/drain", "drain-objects", "Start moving all mail from the object store back to the nodes", h.drain)
}

func (h *Handler) status(ctx context.Context, _ *struct{}) (*statusResponse, error) {
	if h.Service == nil {
		return nil, errNoService
	}
	status, err := h.Service.Status(ctx)
	return &statusResponse{Body: status}, err
}

func (h *Handler) drain(ctx context.Context, in *struct{ Body *wire.DrainObjects }) (*statusResponse, error) {
	return h.change(ctx, "drain", func(s Service, ctx context.Context) error { return s.Drain(ctx, in.Body != nil && in.Body.Force) })
}

// change runs an operation, logs its caller and returns the new status.
func (h *Handler) change(ctx context.Context, verb string, do func(Service, context.Context) error) (*statusResponse, error) {
	if h.Service == nil {
		return nil, errNoService
	}
	if err := do(h.Service, ctx); err != nil {
		return nil, err
	}
	h.Log.Info("object storage command accepted", "command", verb, "by", endpoint.CallerOf(ctx).Name)
	return h.status(ctx, nil)
}

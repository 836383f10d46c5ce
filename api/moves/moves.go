// Package moves serves the API for moving accounts between clusters: the operator's endpoints at the source, and the
// endpoint through which the source's leader talks to the destination.
package moves

import (
	"context"
	"io"
	"iter"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Service performs the operations on moves. by names the caller in the audit log. Errors are *mail.Error.
type Service interface {
	// Start checks and starts a move. For a running move to the same cluster, it replaces the URL and CA.
	Start(ctx context.Context, login mail.Login, r wire.StartMove, by string) (wire.MovePlan, error)
	// Get returns an account's latest move.
	Get(login mail.Login) (wire.Move, error)
	// List yields the latest move of each account whose login sorts after the given one.
	List(after mail.Login, errp *error) iter.Seq[wire.Move]
	// Cancel cancels an incoming move, or requests that an outgoing one be canceled.
	Cancel(ctx context.Context, login mail.Login, force bool, by string) error
	// EndForwarding stops accepting a moved account's mail. Without force, it refuses while an earlier cluster forwards through this one.
	EndForwarding(ctx context.Context, login mail.Login, force bool, by string) error
	// Authenticate returns the caller's name for the credential of an incoming move, or mail.Denied.
	Authenticate(token string) (string, error)
	// Receive handles one request of the source cluster, and returns the reply. token is the move's credential, or
	// empty if the caller is an administrator.
	Receive(ctx context.Context, step, token string, request io.Reader, by string) ([]byte, error)
}

// Handler serves the move endpoints.
type Handler struct {
	Service Service
	Streams *endpoint.Streamer
}

type moveResponse = endpoint.Response[wire.Move]

// Register adds the move endpoints to the API. None of them is open to customers or partners.
func (h *Handler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "moves")
	change := g.RequireRecentLogin()
	g.WithReadScope().Handle("GET", "/moves", "list-moves", "List the moves from and to this cluster, as JSON lines of Move", withService(h, h.list))
	g.WithReadScope().Handle("GET", "/moves/{login}", "get-move", "Get an account's latest move", withService(h, h.get))
	change.Handle("PUT", "/moves/{login}", "start-move", "Move an account to another cluster", withService(h, h.start))
	change.Handle("POST", "/moves/{login}/cancel", "cancel-move", "Cancel a move", withService(h, h.cancel))
	change.Handle("DELETE", "/moves/{login}/forwarding", "end-move-forwarding", "Stop forwarding a moved account's mail", withService(h, h.endForwarding))
	change.ForMoveSource().Handle("POST", "/incoming-moves/{step}", "receive-move",
		"Receive an account from another cluster. The protocol is internal to bsmtpd", withService(h, h.receive))
}

// withService wraps a handler so that it fails if the server has no Service.
func withService[I, O any](h *Handler, handle func(context.Context, *I) (*O, error)) func(context.Context, *I) (*O, error) {
	return func(ctx context.Context, in *I) (*O, error) {
		if h.Service == nil {
			return nil, mail.Fail(mail.Conflict, "this server does not support account moves")
		}
		return handle(ctx, in)
	}
}

func (h *Handler) list(_ context.Context, in *endpoint.Page) (*huma.StreamResponse, error) {
	all := func(errp *error) iter.Seq[wire.Move] { return h.Service.List(mail.Login(in.After), errp) }
	return endpoint.List(h.Streams, all, in.Limit, func(m wire.Move) any { return m }), nil
}

func (h *Handler) get(_ context.Context, in *endpoint.LoginPath) (*moveResponse, error) {
	return h.currentMove(in.Login)
}

// currentMove returns the response with an account's move.
func (h *Handler) currentMove(login mail.Login) (*moveResponse, error) {
	m, err := h.Service.Get(login)
	return &moveResponse{Body: m}, err
}

func (h *Handler) start(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.StartMove
}) (*endpoint.Response[wire.MovePlan], error) {
	plan, err := h.Service.Start(ctx, in.Login, in.Body, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(plan), err
}

func (h *Handler) cancel(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body *wire.CancelMove
}) (*moveResponse, error) {
	if err := h.Service.Cancel(ctx, in.Login, in.Body != nil && in.Body.Force, endpoint.CallerOf(ctx).Name); err != nil {
		return nil, err
	}
	return h.currentMove(in.Login)
}

func (h *Handler) endForwarding(ctx context.Context, in *struct {
	endpoint.LoginPath
	Force bool `query:"force" doc:"also if the account's previous cluster still forwards through this one"`
}) (*moveResponse, error) {
	if err := h.Service.EndForwarding(ctx, in.Login, in.Force, endpoint.CallerOf(ctx).Name); err != nil {
		return nil, err
	}
	return h.currentMove(in.Login)
}

func (h *Handler) receive(ctx context.Context, in *struct {
	Step string `path:"step" maxLength:"32"`
}) (*huma.StreamResponse, error) {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		_, w := humago.Unwrap(hctx)
		reply, err := h.Service.Receive(ctx, in.Step, endpoint.CallerOf(ctx).MoveToken, h.Streams.BodyReader(hctx), endpoint.CallerOf(ctx).Name)
		if err != nil {
			endpoint.WriteProblem(w, err)
			return
		}
		hctx.SetHeader("Content-Type", "application/octet-stream")
		h.Streams.Writer(w).Write(reply) // the source repeats a request whose reply is lost
	}}, nil
}

package queues

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// SuspensionHandler suspends and resumes delivery.
type SuspensionHandler struct {
	Node Node

	Queues *Handler
}

// Register adds the handler's endpoints to the API.
func (h *SuspensionHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "delivery")
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/delivery/suspensions", "list-suspensions",
		"List delivery suspensions", h.listSuspensions)
	g.Handle("POST", "/delivery/suspensions", "suspend", "Suspend delivery; mail is still accepted and queued", h.suspend)
	g.Handle("DELETE", "/delivery/suspensions", "resume", "Resume suspended delivery", h.Resume)
}

func (h *SuspensionHandler) listSuspensions(ctx context.Context, _ *struct{}) (*endpoint.Response[[]wire.Suspension], error) {
	suspensions, err := h.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	now := h.Node.Now()
	caller := endpoint.CallerOf(ctx)
	out := []wire.Suspension{}
	for _, r := range suspensions {
		if IsHoldActive(&r.Hold, now) && (r.Scope == spool.ScopeAll || caller.CanSee(spool.QueueName(r.Scope).Login())) {
			hold := caller.VisibleHold(&r.Hold)
			out = append(out, wire.Suspension{Scope: string(r.Scope), Reason: hold.Reason, Until: hold.Until.Std(), By: hold.By, At: hold.At.Std(),
				FromImport: r.IsFromImport()})
		}
	}
	return endpoint.Respond(out), nil
}

func (h *SuspensionHandler) parseScope(text string) (spool.SuspensionScope, error) {
	if text == string(spool.ScopeAll) {
		return spool.ScopeAll, nil
	}
	q, err := h.Queues.checkQueue(spool.QueueName(text))
	if mail.KindOf(err) == mail.Invalid {
		return "", mail.Failf(mail.Invalid, "scope %q: use all, account/LOGIN or out/DOMAIN", text)
	}
	if err == nil && !q.IsPushed() {
		err = mail.Failf(mail.Invalid, "cannot suspend a mailbox, because its mail is fetched rather than pushed; "+
			"to hold new mail: bsmtpd rule add hold --account %s --received --reason paused", q.Login())
	}
	return spool.SuspensionScope(q), err
}

func (h *SuspensionHandler) suspend(ctx context.Context, in *struct{ Body wire.Suspension }) (*WarningResponse, error) {
	scope, err := h.parseScope(in.Body.Scope)
	if err != nil {
		return nil, err
	}
	if err := endpoint.CheckUntil(in.Body.Until); err != nil {
		return nil, err
	}
	old, err := h.Node.Spool().StoredSuspension(scope)
	if err != nil {
		return nil, err
	}
	wasFromImport := h.Node.Spool().IsSuspendedByImport(spool.QueueName(scope), h.Node.Now())
	p := pauseChecker{h.Node, endpoint.CallerOf(ctx)}
	until := endpoint.StateTime(h.Node.Now(), in.Body.Until)
	if err := h.Node.Suspend(ctx, spool.Suspend{Scope: scope, By: p.caller.Name, Reason: in.Body.Reason, Until: until}); err != nil {
		return nil, err
	}
	gaps := p.gaps(spool.QueueName(scope), queuePause{suspendCommand, in.Body.Until})
	if wasFromImport && !h.Node.Spool().IsSuspendedByImport(spool.QueueName(scope), h.Node.Now()) {
		gaps = append(gaps, "this replaces the suspension that an import has set, so the account can send mail again, and no import will end this one")
	}
	return &WarningResponse{append(gaps, p.replacedPause(old, until)...)}, nil
}

// ResumeQuery is the query parameter that identifies the suspension to end.
type ResumeQuery struct {
	Scope string `query:"scope" required:"true" doc:"all, account/LOGIN or out/DOMAIN"`
}

// Resume ends a suspension. It returns mail.NotFound if there is none for the scope.
func (h *SuspensionHandler) Resume(ctx context.Context, in *ResumeQuery) (*WarningResponse, error) {
	scope, err := h.parseScope(in.Scope)
	if err != nil { // the account of a suspension may no longer exist
		scope = spool.SuspensionScope(in.Scope)
	}
	old, err := h.Node.Spool().StoredSuspension(scope)
	if err != nil {
		return nil, err
	}
	p := pauseChecker{h.Node, endpoint.CallerOf(ctx)}
	if old == nil {
		return nil, p.notSuspendedError(scope)
	}
	if err := h.Node.Suspend(ctx, spool.Suspend{Scope: scope, Resume: true, By: p.caller.Name}); err != nil {
		return nil, err
	}
	return &WarningResponse{p.afterResume(scope)}, nil
}

package api

import (
	"context"
	"fmt"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (s *Server) registerDelivery(a huma.API) {
	const tag = "delivery"
	register(a, forAccount(ofCaller, call("GET", "/delivery/suspensions", tag, "list-suspensions", "List delivery suspensions", ScopeRead)), s.listSuspensions)
	register(a, call("POST", "/delivery/suspensions", tag, "suspend", "Suspend delivery; mail is still accepted and queued", ScopeAdmin), s.suspend)
	register(a, call("DELETE", "/delivery/suspensions", tag, "resume", "Resume suspended delivery", ScopeAdmin), s.resume)
	register(a, forAccount(ofCaller, needs(anyRows, call("GET", "/delivery/sources", tag, "sources", "List the source IPs used for delivery to customers, with sample server and firewall configuration", ScopeRead))), s.sources)
	register(a, needs(anyRows, call("GET", "/delivery/travel/{domain}", tag, "check-travel", "Check the route and TLS policy for a remote domain by connecting to its mail servers", ScopeRead)), s.checkTravel)
}

func (s *Server) listSuspensions(ctx context.Context, _ *struct{}) (*body[[]wire.Suspension], error) {
	rules, err := s.deps.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	now := s.deps.Node.Now()
	out := []wire.Suspension{}
	for _, r := range rules {
		if inForce(&r.Hold, now) && (r.Scope == spool.ScopeAll || callerOf(ctx).sees(spool.QueueName(r.Scope).Login())) {
			out = append(out, wire.Suspension{Scope: string(r.Scope), Reason: r.Hold.Reason, Until: r.Hold.Until.Std(), By: r.Hold.By, At: r.Hold.At.Std()})
		}
	}
	return &body[[]wire.Suspension]{out}, nil
}

func (s *Server) scope(text string) (spool.Scope, error) {
	if text == string(spool.ScopeAll) {
		return spool.ScopeAll, nil
	}
	q, err := s.checkQueue(spool.QueueName(text))
	if mail.KindOf(err) == mail.Invalid {
		return "", mail.Fail(mail.Invalid, fmt.Sprintf("scope %q: use all, account/LOGIN or out/DOMAIN", text))
	}
	if err == nil && !q.Pushed() {
		err = mail.Fail(mail.Invalid, "cannot suspend a mailbox, because its mail is fetched rather than pushed")
	}
	return spool.Scope(q), err
}

func (s *Server) suspend(ctx context.Context, in *struct{ Body wire.Suspension }) (*struct{}, error) {
	scope, err := s.scope(in.Body.Scope)
	if err != nil {
		return nil, err
	}
	if err := checkUntil(in.Body.Until); err != nil {
		return nil, err
	}
	return nil, s.deps.Node.Suspend(ctx, spool.Suspend{Scope: scope, By: callerOf(ctx).Name, Reason: in.Body.Reason, Until: s.until(in.Body.Until)})
}

// suspended names what is.
type suspended struct {
	Scope string `query:"scope" required:"true" doc:"all, account/LOGIN or out/DOMAIN"`
}

func (s *Server) resume(ctx context.Context, in *suspended) (*struct{}, error) {
	rules, err := s.deps.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	for _, r := range rules {
		if string(r.Scope) == in.Scope {
			return nil, s.deps.Node.Suspend(ctx, spool.Suspend{Scope: r.Scope, Resume: true, By: callerOf(ctx).Name})
		}
	}
	return nil, mail.Fail(mail.NotFound, fmt.Sprintf("delivery is not suspended for %s", in.Scope))
}

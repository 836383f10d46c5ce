package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerLimits(a huma.API) {
	const tag, path = "relay", "/accounts/{login}"
	register(a, forAccount(ofLogin, call("GET", path+"/relay-limits", tag, "get-relay-limits", "Get an account's sending limits and current usage", ScopeRead)), s.relayLimits)
	register(a, call("PUT", path+"/relay-servers/{server}/status", tag, "set-relay-status", "Set a sending server's reputation status", ScopeAdmin), s.setRelayStatus)
}

func (s *Server) relayLimits(_ context.Context, in *LoginPath) (*body[wire.RelayLimits], error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	all, err := s.deps.Node.Relay().Limits(login, s.deps.Relay.Plan(acct), s.deps.Node.Now())
	if err != nil {
		return nil, err
	}
	out := wire.RelayLimits{Account: login, Plan: string(cmp.Or(acct.Plan, directory.PlanFree))}
	for _, l := range all {
		out.Limits = append(out.Limits, wire.RelayLimit{Limit: l.Name, Of: l.Of, Used: l.Used, Most: l.Most, Until: l.Until.Std()})
	}
	return &body[wire.RelayLimits]{out}, nil
}

func (s *Server) setRelayStatus(ctx context.Context, in *struct {
	ServerPath
	Body wire.SetRelayStatus
}) (*struct{}, error) {
	who, err := in.client()
	if err != nil {
		return nil, err
	}
	status, err := relay.ParseStatus(in.Body.Status)
	if err != nil {
		return nil, err
	}
	if err := s.sends(who); err != nil {
		return nil, err
	}
	return nil, s.deps.Node.SetStatus(ctx, relay.SetStatus{Client: who, Status: status, Reason: in.Body.Reason, By: callerOf(ctx).Name})
}

// sends refuses a server that the account does not have: a typing error would leave the right one as
// it is. One that was removed may have mail here still, while something speaks against it.
func (s *Server) sends(who relay.Client) error {
	if who.Server == "" {
		return nil
	}
	rows := s.deps.Node.Relay()
	if r, err := rows.Server(who); err != nil || r != nil {
		return nil // the command looks at the row itself
	}
	st, err := rows.Standing(who)
	if err == nil && st == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no server %s; see: bsmtpd relay server list %s", who.Login, who.Server, who.Login))
	}
	return err
}

// passwordServer names the account itself, which sends by its password, where a server is asked for.
const passwordServer = "-"

func (p *ServerPath) client() (relay.Client, error) {
	login, err := loginOf(p.Login)
	if err != nil || p.Server == passwordServer {
		return relay.Client{Login: login}, err
	}
	server, err := relay.CheckServer(p.Server)
	if err != nil {
		return relay.Client{}, invalid(err)
	}
	return relay.Client{Login: login, Server: server}, nil
}

// relayStatus tells how far a server is trusted; s is nil where nothing ever spoke against it.
func relayStatus(s *relay.Standing, now mail.Time) *wire.RelayStatus {
	if s == nil {
		return &wire.RelayStatus{Status: relay.Safe.String()}
	}
	out := &wire.RelayStatus{Status: s.At(now).String(), Since: s.Since.Std(), Until: s.Ends(now).Std(), By: s.By, Why: s.Why}
	if s.At(now) != s.Status { // it has become safe by itself
		out = &wire.RelayStatus{Status: relay.Safe.String(), Since: s.Last.Add(relay.Clean).Std()}
	}
	for _, h := range slices.Backward(s.Heard) {
		out.Evidence = append(out.Evidence, wire.RelayEvidence{What: h.What.String(), Words: h.Words, At: h.At.Std(), Times: h.Times})
	}
	return out
}

package sending

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// RegisterLimits adds the limit endpoints to the API.
func (h *ServerHandler) RegisterLimits(a huma.API) {
	const tag, path = "relay", "/accounts/{login}"
	endpoint.Register(a, endpoint.ForAccount(endpoint.OfLogin, endpoint.Operation("GET", path+"/relay-limits", tag, "get-relay-limits", "Get an account's sending limits and current usage", endpoint.ScopeRead)), h.relayLimits)
	endpoint.Register(a, endpoint.Operation("PUT", path+"/relay-servers/{server}/status", tag, "set-relay-status", "Set a sending server's reputation status", endpoint.ScopeAdmin), h.setRelayStatus)
}

func (h *ServerHandler) relayLimits(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.RelayLimits], error) {
	acct, err := endpoint.AccountOf(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	all, err := h.Node.Relay().Limits(login, h.Relay.Plan(acct), h.Node.Now())
	if err != nil {
		return nil, err
	}
	out := wire.RelayLimits{Account: login, Plan: string(cmp.Or(acct.Plan, directory.PlanFree))}
	for _, l := range all {
		out.Limits = append(out.Limits, wire.RelayLimit{Limit: l.Name, Of: l.Scope, Used: l.Used, Most: l.Max, Until: l.Until.Std()})
	}
	return &endpoint.Response[wire.RelayLimits]{Body: out}, nil
}

func (h *ServerHandler) setRelayStatus(ctx context.Context, in *struct {
	endpoint.ServerPath
	Body wire.SetRelayStatus
}) (*struct{}, error) {
	who, err := in.Client()
	if err != nil {
		return nil, err
	}
	status, err := relay.ParseStatus(in.Body.Status)
	if err != nil {
		return nil, err
	}
	if err := h.sends(who); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Node, relay.SetStatus{Client: who, Status: status, Reason: in.Body.Reason, By: endpoint.CallerOf(ctx).Name})
}

// sends refuses a server that the account does not have: a typing error would leave the right one as
// it is. One that was removed may have mail here still, while something speaks against it.
func (h *ServerHandler) sends(who relay.Client) error {
	if who.Server == "" {
		return nil
	}
	rows := h.Node.Relay()
	if r, err := rows.Server(who); err != nil || r != nil {
		return nil // the command looks at the row itself
	}
	st, err := rows.Reputation(who)
	if err == nil && st == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no server %s; see: bsmtpd relay server list %s", who.Login, who.Server, who.Login))
	}
	return err
}

// relayStatus tells how far a server is trusted; s is nil where nothing ever spoke against it.
func relayStatus(s *relay.Reputation, now mail.Time) *wire.RelayStatus {
	if s == nil {
		return &wire.RelayStatus{Status: relay.Safe.String()}
	}
	out := &wire.RelayStatus{Status: s.StatusAt(now).String(), Since: s.Since.Std(), Until: s.SuspectUntil(now).Std(), By: s.By, Why: s.Reason}
	if s.StatusAt(now) != s.Status { // it has become safe by itself
		out = &wire.RelayStatus{Status: relay.Safe.String(), Since: s.LastEvidence.Add(relay.SuspectTTL).Std()}
	}
	for _, h := range slices.Backward(s.Evidence) {
		out.Evidence = append(out.Evidence, wire.RelayEvidence{What: h.Kind.String(), Words: h.Detail, At: h.At.Std(), Times: h.Count})
	}
	return out
}

package sending

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// RegisterLimits adds the limit endpoints to the API.
func (h *ServerHandler) RegisterLimits(a huma.API) {
	const path = "/accounts/{login}"
	g := endpoint.NewGroup(a, "relay")
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", path+"/relay-limits", "get-relay-limits",
		"Get an account's sending limits and current usage", h.getRelayLimits)
	g.Handle("PUT", path+"/relay-servers/{server}/status", "set-relay-status", "Set a sending server's reputation status", h.setRelayStatus)
}

func (h *ServerHandler) getRelayLimits(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.RelayLimits], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	limits, err := h.Node.Relay().Limits(login, h.Relay.Plan(acct), h.Node.Now())
	if err != nil {
		return nil, err
	}
	out := wire.RelayLimits{Account: login, Plan: string(cmp.Or(acct.Plan, directory.PlanFree))}
	for _, l := range limits {
		out.Limits = append(out.Limits, wire.RelayLimit{Limit: l.Name, Of: l.Scope, Used: l.Used, Most: l.Max, Until: l.Until.Std()})
	}
	return endpoint.Respond(out), nil
}

func (h *ServerHandler) setRelayStatus(ctx context.Context, in *struct {
	endpoint.ServerPath
	Body wire.SetRelayStatus
}) (*queues.WarningResponse, error) {
	client, err := in.Client()
	if err != nil {
		return nil, err
	}
	status, err := relay.ParseStatus(in.Body.Status)
	if err != nil {
		return nil, err
	}
	if err := h.checkServerExists(client); err != nil {
		return nil, err
	}
	caller := endpoint.CallerOf(ctx)
	err = command.Do(ctx, h.Node, relay.SetStatus{Client: client, Status: status, Reason: in.Body.Reason, By: caller.Name})
	if err != nil || status == relay.Unsafe {
		return nil, err
	}
	server := endpoint.SenderName(client)
	held, _ := h.Search.CountHeldFor(caller, server) // the status is set, and the listing reports an error
	if held == 0 {
		return nil, nil
	}
	warning := fmt.Sprintf("the server's held mail (%s) stays on hold; to check it for spam: bsmtpd queue list --held-for %s; "+
		"to send it: bsmtpd queue release --held-for %[2]s; to discard it: bsmtpd queue remove --held-for %[2]s", endpoint.Plural(held, "message"), server)
	return &queues.WarningResponse{Warnings: []string{warning}}, nil
}

// checkServerExists returns mail.NotFound if the account has no such server, because a typo would otherwise
// silently leave the intended server unchanged. A removed server that still has a reputation record is accepted,
// since it may still have queued mail.
func (h *ServerHandler) checkServerExists(client relay.Client) error {
	if client.Server == "" {
		return nil
	}
	reader := h.Node.Relay()
	if r, err := reader.Server(client); err != nil || r != nil {
		return nil // the command reads the record again and reports any error
	}
	if a, err := netip.ParseAddr(client.Server); err == nil {
		if c, _, err := reader.ClientAt(a); err == nil && c == client { // a host in a relay network
			return nil
		}
	}
	reputation, err := reader.Reputation(client)
	if err == nil && reputation == nil {
		err = mail.Failf(mail.NotFound, "account %s has no server %s; see: bsmtpd relay server list %s", client.Login, client.Server, client.Login)
	}
	return err
}

// reputationToWire converts a sending server's reputation to its API form. rep is nil if no abuse was ever
// recorded.
func reputationToWire(c endpoint.Caller, rep *relay.Reputation, now mail.Time) *wire.RelayStatus {
	if rep == nil {
		return &wire.RelayStatus{Status: relay.Safe.String()}
	}
	out := &wire.RelayStatus{Status: rep.StatusAt(now).String(), Since: rep.Since.Std(), Until: rep.SuspectUntil(now).Std(), By: rep.By, Why: rep.Reason}
	if rep.StatusAt(now) != rep.Status { // the suspect status has expired
		out = &wire.RelayStatus{Status: relay.Safe.String(), Since: rep.LastEvidence.Add(relay.SuspectTTL).Std()}
	}
	out.Complaints = rep.Complaints(now)
	for _, evidence := range slices.Backward(rep.Evidence) {
		if !c.IsProvider() {
			evidence.Detail = evidence.CustomerDetail()
		}
		if evidence.Kind == relay.Complaint && out.Complaints > 0 {
			out.LatestComplaint = evidence.Detail
		}
		out.Evidence = append(out.Evidence, wire.RelayEvidence{What: evidence.Kind.String(), Words: mail.HideContent(evidence.Detail), At: evidence.At.Std(), Times: evidence.Count})
	}
	return out
}

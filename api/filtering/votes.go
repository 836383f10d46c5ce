package filtering

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// VoteHandler shows operators what shared votes have taught the filter, and undoes an account's votes.
type VoteHandler struct {
	Node   Node
	Filter Filter
}

// Register adds the handler's endpoints to the API.
func (h *VoteHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "filter")
	g.Handle("GET", "/filter/campaigns", "list-campaigns",
		"List the messages that customers have reported, with the votes on their near duplicates", h.list)
	g.Handle("DELETE", "/accounts/{login}/votes", "forget-votes",
		"Delete the spam votes of an account and its user mailboxes, or of one user mailbox", h.forget)
}

func (h *VoteHandler) list(_ context.Context, in *struct {
	Account string `query:"account" doc:"list only the messages that this account or its user mailboxes have reported"`
	Message string `query:"message" doc:"list only the votes on the near duplicates of the message with this ID in the history"`
	Limit   int    `query:"limit" default:"100" minimum:"0" doc:"maximum number of campaigns; 0 for all"`
}) (*endpoint.Response[wire.Campaigns], error) {
	if in.Account != "" && in.Message != "" {
		return nil, mail.InvalidField("message", "select either an account or a message, not both")
	}
	customer, err := h.customerOf(in.Account)
	if err != nil {
		return nil, err
	}
	fingerprint, err := h.fingerprintOf(in.Message)
	if err != nil {
		return nil, err
	}
	limit := min(in.Limit, votes.MaxTotal)
	if limit > 0 {
		limit++ // to find out whether there are more
	}
	campaigns, err := h.Filter.Campaigns(votes.Query{Customer: customer, Fingerprint: fingerprint, Limit: limit})
	if err != nil {
		return nil, err
	}
	out := wire.Campaigns{Campaigns: []wire.Campaign{}, More: limit > 0 && len(campaigns) == limit}
	if out.More {
		campaigns = campaigns[:limit-1]
	}
	for _, c := range campaigns {
		out.Campaigns = append(out.Campaigns, campaignToWire(c))
	}
	return endpoint.Respond(out), nil
}

// customerOf returns the account that a login is or belongs to, or "" for an empty name.
func (h *VoteHandler) customerOf(name string) (mail.Login, error) {
	if name == "" {
		return "", nil
	}
	login, err := endpoint.ParseLogin(name)
	if err != nil {
		return "", err
	}
	a, err := h.Node.Directory().Account(login)
	if a, err = endpoint.RequireFound(a, err, "account", login); err != nil {
		return "", err
	}
	return a.Customer(), nil
}

// fingerprintOf returns the fingerprint that the history has of a message, or nil for an empty ID.
func (h *VoteHandler) fingerprintOf(id string) ([]byte, error) {
	if id == "" {
		return nil, nil
	}
	attemptID, err := history.ParseAttemptID(id)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	entries, err := h.Node.History().Lookup(attemptID, "")
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.Fingerprint != "" {
			return []byte(e.Fingerprint), nil
		}
	}
	return nil, mail.Failf(mail.NotFound,
		"the history has no fingerprint of message %s: it has expired, or votes do not apply to it", attemptID)
}

func campaignToWire(c votes.Campaign) wire.Campaign {
	out := wire.Campaign{State: wire.CampaignPending, Spam: c.Spam, NotSpam: c.Wanted}
	switch {
	case c.IsSpam():
		out.State = wire.CampaignAgreed
	case c.Spam >= votes.Quorum:
		out.State = wire.CampaignOverruled
	}
	for _, r := range c.Reports {
		v := wire.Vote{Account: r.Customer, Partner: r.Voter.Partner, Ignored: r.Voter == votes.Voter{},
			Message: r.Message.String(), Spam: r.Spam, Time: r.At.Std()}
		if r.Login != r.Customer {
			v.Mailbox = r.Login
		}
		out.Votes = append(out.Votes, v)
	}
	return out
}

func (h *VoteHandler) forget(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.ForgottenVotes], error) {
	n, err := command.Propose(ctx, h.Node, votes.Forget{Login: in.Login, By: endpoint.CallerOf(ctx).Name})
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(wire.ForgottenVotes{Deleted: n}), nil
}

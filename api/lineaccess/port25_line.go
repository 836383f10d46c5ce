package lineaccess

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file serves the closing and reopening of lines, and the RADIUS server's query at each login.

// closedLineMessage is the Reply-Message with which the login of a closed line is rejected.
const closedLineMessage = "This line is closed because of an unresolved abuse case. Please contact the help desk."

func (h *Handler) closeLine(ctx context.Context, in *struct {
	CasePath
	Body wire.CloseLine
}) (*struct{}, error) {
	return h.propose(ctx, port25.CloseLine{Login: in.Login, Case: in.Case, Reason: in.Body.Reason, Force: in.Body.Force, By: endpoint.CallerOf(ctx).Name})
}

func (h *Handler) reopenLine(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.ReopenLine
}) (*struct{}, error) {
	return h.propose(ctx, port25.ReopenLine{Login: in.Login, Reason: in.Body.Reason, By: endpoint.CallerOf(ctx).Name})
}

// getPacketFilter returns the packet filter or the rejection for a connecting subscriber, if one applies. An invalid
// or unknown login is not an error, because a subscriber need not have an account on this server.
func (h *Handler) getPacketFilter(_ context.Context, in *struct {
	Login    string `query:"login" doc:"login without the realm"`
	UserName string `query:"user_name" doc:"User-Name with its realm; an account that has it as a RADIUS name takes precedence over login"`
}) (*endpoint.Response[wire.LineFilter], error) {
	var out wire.LineFilter
	var closed, filtered bool
	login, err := h.Node.Directory().MatchUser(directory.UserName{Full: in.UserName, Bare: in.Login})
	if err != nil {
		return nil, err
	}
	acct, err := endpoint.LookupAccount(h.Node.Directory(), login)
	if err == nil {
		closed, err = h.Enforcer.Reader().IsLineClosed(acct.Login)
	}
	if err == nil {
		filtered, err = h.Enforcer.Reader().NeedsFilter(acct.Login)
	}
	if kind := mail.KindOf(err); err != nil && !closed && kind != mail.Invalid && kind != mail.NotFound {
		return nil, err
	}
	if closed {
		out.AuthType, out.ReplyMessage = "Reject", closedLineMessage
	}
	if filtered {
		out.FilterID = h.Enforcer.FilterName()
	}
	return endpoint.Respond(out), nil
}

package queues

import (
	"cmp"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
)

// This file has the rules for releasing outbound mail that is held as spam; see relay.SpamRun.

// checkSupportAction limits the support role to releasing.
func checkSupportAction(c endpoint.Caller, req *wire.Action) error {
	if c.IsSupport() && actionsByName[req.Action] != spool.ActRelease {
		return c.SupportDeniedError()
	}
	return nil
}

// heldSpamDenialReason returns why a customer, a partner or support may not apply a queue action to a message, or "" if
// they may. Support may release held spam. Customers and partners may only remove it.
func (g *ReleaseGuard) heldSpamDenialReason(c endpoint.Caller, action spool.Action, msg *spool.Message) (string, error) {
	isHeldSpam := msg.Hold.IsForSpam() && msg.Sender != nil
	switch {
	case c.IsSupport() && !isHeldSpam:
		return "support can release only messages that are held as outbound spam; ask an operator", nil
	case !isHeldSpam, action == spool.ActRemove, action.AppliesToTrash():
		return "", nil
	case !c.IsSupport():
		return "this message is held as spam; contact your provider", nil
	}
	isBlocked, err := relay.Reader{R: g.Node.Directory().R}.IsBlocked(relay.Client{Login: msg.Sender.Login, Server: msg.Sender.Server})
	if isBlocked || err != nil {
		return "its sender is blocked; ask an operator", err
	}
	return g.ruleDenialReason(msg)
}

// namesSender reports whether an action selects messages by ID, or is limited to one customer's outbound mail.
func namesSender(req *wire.Action) bool {
	f := cmp.Or(req.Filter, &wire.Filter{})
	namesCustomer := f.SelectsSent() && f.Account != ""
	return len(req.IDs) > 0 || f.SentBy != "" || namesCustomer
}

// skipsSpam reports whether a release must leave a message on hold, because it is spam and its sender was not named.
// Outbound queues are shared, so a release that is meant for other mail would send it.
func (a actionScope) skipsSpam(h *Hit) bool {
	return a.action == spool.ActRelease && h.Hold.IsForSpam() && !a.namesSender
}

const skippedSpamWarning = "mail that is held as spam stays on hold; to release it, select it with --sent-by, or with --account and --sent"

// wantedSpamWarning explains the lasting effect of releasing held spam.
const wantedSpamWarning = "mail that is held as spam is released as wanted: its text then passes for its sender, in held and in new mail"

package queues

import (
	"slices"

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
// they may. Support releases held spam, and nobody else may end its hold, except by removing the message.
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
	submission := relay.Submission{Client: relay.Client{Login: msg.Sender.Login, Server: msg.Sender.Server}}
	if blocked, err := submission.CheckMail(g.Node.Directory().R, g.Node.Now()); blocked != nil || err != nil {
		return "its sender is blocked; ask an operator", err
	}
	return g.ruleDenialReason(msg)
}

// warnWanted explains the lasting effect of releasing held spam.
func (w *actionWorker) warnWanted(items []spool.Item) {
	isHeldSpam := func(item spool.Item) bool {
		if !item.Queue.IsOutbound() {
			return false
		}
		msg, _, _ := w.h.Node.Spool().Message(item.Queue, item.ID)
		return msg.Hold.IsForSpam()
	}
	if w.cmd.Action == spool.ActRelease && slices.ContainsFunc(items, isHeldSpam) {
		w.Warnings = addWarnings(w.Warnings, "mail that is held as spam is released as wanted: from then on, its text passes for its sender")
	}
}

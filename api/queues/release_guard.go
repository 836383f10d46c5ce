package queues

import (
	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// denialTexts explains to a customer why they may not release a message, and what to do instead.
var denialTexts = map[policy.Restriction]string{
	policy.RestrictedVirus:      "a scanner found a virus in this message; if you still need it, contact your provider",
	policy.RestrictedUnknown:    "this message has no virus scan result; ask your provider to release it",
	policy.RestrictedToProvider: "only your provider can release mail for this domain; contact your provider",
}

func ruleHoldText(id rulebook.ID) string {
	return "this message is held by your provider's " + id.String() + "; contact your provider"
}

// isOperator reports whether the caller may release any message.
func isOperator(c endpoint.Caller) bool { return c.Account == "" && !c.ReleasesSpam() }

// ReleaseGuard decides whether a caller may read or release a quarantined message.
type ReleaseGuard struct {
	Node      Node
	WouldHold func(spool.Message) (rulebook.ID, error) // may be nil
	Defaults  func() policy.Settings
}

// denialReason returns why the caller may not release a message from quarantine, or "" if they may. Operators
// may release any message.
func (g *ReleaseGuard) denialReason(c endpoint.Caller, msg *spool.Message) (string, error) {
	if c.ReleasesSpam() {
		return g.helpdeskDenialReason(msg)
	}
	if c.Account == "" {
		return "", nil
	}
	if g.WouldHold != nil {
		if id, err := g.WouldHold(*msg); id != 0 || err != nil {
			return ruleHoldText(id), err
		}
	}
	to := make([]mail.Address, len(msg.To))
	for i, r := range msg.To {
		to[i] = r.Address
	}
	b, err := g.Node.Policy().ReleaseRestriction(msg.Queue.Login(), to, msg.PrependHeaders, g.Defaults())
	return denialTexts[b], err
}

// helpdeskDenialReason permits only mail that was quarantined as spam, and that no rule would hold.
func (g *ReleaseGuard) helpdeskDenialReason(msg *spool.Message) (string, error) {
	if !policy.HelpdeskMayRelease(msg.PrependHeaders) {
		return "support and the help desk can release only spam; ask an operator", nil
	}
	return g.ruleDenialReason(msg)
}

// ruleDenialReason keeps support and the help desk from releasing a message that a rule would hold.
func (g *ReleaseGuard) ruleDenialReason(msg *spool.Message) (string, error) {
	if g.WouldHold != nil {
		if id, err := g.WouldHold(*msg); id != 0 || err != nil {
			return "this message is held by " + id.String() + "; ask an operator", err
		}
	}
	return "", nil
}

// checkRead returns mail.Denied for the content of a message that the caller may not release, because reading it
// would be equivalent to releasing it. hits are the copies of the message.
func (g *ReleaseGuard) checkRead(c endpoint.Caller, hits []Hit) error {
	isRuleHold := func(h *spool.Hold) bool {
		return c.Account != "" && rulebook.HoldingRule(h) != 0 && !rulebook.IsUnheldOrSuspended(h)
	}
	isVirusHold := func(h *spool.Hold) bool { return !isOperator(c) && h.IsForVirus() }
	for i := range hits {
		if !hits[i].Queue.IsQuarantine() && !isRuleHold(hits[i].Hold) && !isVirusHold(hits[i].Hold) {
			return nil // the caller receives this copy anyway
		}
	}
	for i := range hits {
		reason, err := g.denialReason(c, &hits[i].Message)
		if err != nil {
			return err
		}
		if isRuleHold(hits[i].Hold) {
			reason = ruleHoldText(rulebook.HoldingRule(hits[i].Hold))
		}
		if isVirusHold(hits[i].Hold) {
			reason = denialTexts[policy.RestrictedVirus]
		}
		if reason != "" {
			return mail.Failf(mail.Denied, "message %s: %s", hits[i].ID, reason)
		}
	}
	return nil
}

// HistoryDenialReason returns why the caller may not release the message of a history entry. It returns "" if they
// may, or if the message is not in quarantine.
func (g *ReleaseGuard) HistoryDenialReason(c endpoint.Caller, e *history.Entry) (string, error) {
	if c.Account == "" {
		return "", nil
	}
	msg, ok, err := g.Node.Spool().Message(spool.QuarantineQueue(e.Login), e.AttemptID.ID)
	if !ok || err != nil {
		return "", endpoint.IgnoreCorrupt(err)
	}
	return g.denialReason(c, &msg)
}

// filterPermitted returns the items on which the caller may perform the action, and counts the others in w.Barred.
// If the caller selected the messages by ID, it also sends a warning for each denied one.
func (w *actionWorker) filterPermitted(items []spool.Item) ([]spool.Item, error) {
	c := endpoint.CallerOf(w.ctx)
	if c.Address != "" && w.cmd.Action == spool.ActRemove {
		return w.filterSoleRecipient(c.Address, items)
	}
	endsRuleHold := !w.quarantine && w.cmd.Action != spool.ActRetry // every queue action except retry would end a rule's hold
	releasesQuarantine := w.quarantine && w.cmd.Action == spool.ActRelease
	isRestricted := endsRuleHold || releasesQuarantine
	if isOperator(c) || !isRestricted {
		return items, nil
	}
	var out []spool.Item
	for _, item := range items {
		msg, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		if endsRuleHold && w.cmd.Action.AppliesToTrash() {
			if msg.Hold, err = w.h.ReleaseGuard.holdAtRemoval(item); err != nil {
				return nil, err
			}
		}
		reason := ""
		sendsMessage := w.cmd.Action == spool.ActRelease || w.cmd.Action == spool.ActBounce
		if id := rulebook.HoldingRule(msg.Hold); endsRuleHold && id != 0 {
			reason = ruleHoldText(id)
		} else if sendsMessage && msg.Hold.IsForVirus() {
			reason = denialTexts[policy.RestrictedVirus]
		} else if endsRuleHold {
			if reason, err = w.h.ReleaseGuard.heldSpamDenialReason(c, w.cmd.Action, &msg); err != nil {
				return nil, err
			}
		} else if ok && err == nil { // the command reports a missing or corrupt message
			if reason, err = w.h.ReleaseGuard.denialReason(c, &msg); err != nil {
				return nil, err
			}
		}
		if reason == "" {
			out = append(out, item)
			continue
		}
		w.Barred++
		if w.explicitIDs {
			w.Warn(item.ID.String() + ": " + reason)
		}
	}
	return out, nil
}

// holdAtRemoval returns the hold that a message in the trash had when it was removed, or nil.
func (g *ReleaseGuard) holdAtRemoval(item spool.Item) (*spool.Hold, error) {
	entries, err := g.Node.Spool().TrashByID(item.ID)
	for i := range entries {
		if entries[i].Message.Queue == item.Queue {
			return entries[i].Message.Hold, err
		}
	}
	return nil, err
}

// filterSoleRecipient drops the items that have other recipients too, because a quarantine user must not remove
// other people's mail.
func (w *actionWorker) filterSoleRecipient(recipient mail.Address, items []spool.Item) ([]spool.Item, error) {
	var out []spool.Item
	for _, item := range items {
		msg, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		if ok && (len(msg.To) != 1 || !hasRecipient(&msg, recipient)) {
			w.Barred++
			w.Warn(item.ID.String() + ": the message has other recipients and cannot be removed; it will expire automatically")
			continue
		}
		out = append(out, item)
	}
	return out, nil
}

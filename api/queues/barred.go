package queues

import (
	"fmt"

	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// barredWords say why a customer may not release a message himself, and what to do.
var barredWords = map[policy.Restriction]string{
	policy.RestrictedVirus:      "a scanner found a virus in this message; if you still need it, contact your provider",
	policy.RestrictedUnknown:    "this message has no virus scan result; ask your provider to release it",
	policy.RestrictedToProvider: "only your provider can release mail for this domain; contact your provider",
}

func ruleKeeps(id rulebook.ID) string {
	return "this message is held by your provider's " + id.String() + "; contact your provider"
}

// ReleaseGuard decides whether a caller may read or release a quarantined message.
type ReleaseGuard struct {
	Node      Node
	WouldHold func(spool.Message) (rulebook.ID, error) // may be nil
	Defaults  func() policy.Settings
}

// barred is why the caller may not release a message from quarantine; empty: he may. Who has no
// account here is the provider.
func (g *ReleaseGuard) barred(c endpoint.Caller, msg *spool.Message) (string, error) {
	if c.Account == "" {
		return "", nil
	}
	if g.WouldHold != nil {
		if id, err := g.WouldHold(*msg); id != 0 || err != nil {
			return ruleKeeps(id), err
		}
	}
	to := make([]mail.Address, len(msg.To))
	for i, r := range msg.To {
		to[i] = r.Address
	}
	b, err := g.Node.Policy().ReleaseRestriction(msg.Queue.Login(), to, msg.PrependHeaders, g.Defaults())
	return barredWords[b], err
}

// mayRead refuses the text of a message that the caller may not release: it is all that he would get
// by that. rows are where the message is.
func (g *ReleaseGuard) mayRead(c endpoint.Caller, rows []hit) error {
	held := func(h *spool.Hold) bool {
		return c.Account != "" && rulebook.HoldingRule(h) != 0 && !rulebook.IsUnheldOrSuspended(h)
	}
	for i := range rows {
		if !rows[i].Queue.IsQuarantine() && !held(rows[i].Hold) {
			return nil // he gets it anyhow
		}
	}
	for i := range rows {
		why, err := g.barred(c, &rows[i].Message)
		if err != nil {
			return err
		}
		if held(rows[i].Hold) {
			why = ruleKeeps(rulebook.HoldingRule(rows[i].Hold))
		}
		if why != "" {
			return mail.Fail(mail.Denied, fmt.Sprintf("message %s: %s", rows[i].ID, why))
		}
	}
	return nil
}

// BarredRow says the same of a message that the history knows.
func (g *ReleaseGuard) BarredRow(c endpoint.Caller, e *history.Entry) (string, error) {
	if c.Account == "" {
		return "", nil
	}
	msg, ok, err := g.Node.Spool().Message(spool.QuarantineQueue(e.Login), e.AttemptID.ID)
	if !ok || err != nil {
		return "", endpoint.Passable(err)
	}
	return g.barred(c, &msg)
}

// permitted leaves out what the caller may not release, and tells him of it: one by one where he
// has named them.
func (w *worker) permitted(items []spool.Item) ([]spool.Item, error) {
	c := endpoint.CallerOf(w.ctx)
	if c.Address != "" && w.cmd.Action == spool.ActRemove {
		return w.hisAlone(c.Address, items)
	}
	ruled := !w.kept && w.cmd.Action != spool.ActRetry // each would end a rule's hold
	if c.Account == "" || !ruled && (!w.kept || w.cmd.Action != spool.ActRelease) {
		return items, nil
	}
	var out []spool.Item
	for _, it := range items {
		msg, ok, err := w.h.Node.Spool().Message(it.Queue, it.ID)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		if ruled && w.cmd.Action.AppliesToTrash() {
			if msg.Hold, err = w.h.ReleaseGuard.removedHold(it); err != nil {
				return nil, err
			}
		}
		why := ""
		if id := rulebook.HoldingRule(msg.Hold); ruled && id != 0 {
			why = ruleKeeps(id)
		} else if !ruled && ok && err == nil { // else the command says what is wrong
			if why, err = w.h.ReleaseGuard.barred(c, &msg); err != nil {
				return nil, err
			}
		}
		if why == "" {
			out = append(out, it)
			continue
		}
		w.Barred++
		if w.named {
			w.Warn(it.ID.String() + ": " + why)
		}
	}
	return out, nil
}

// removedHold is the hold that a message had when it was removed.
func (g *ReleaseGuard) removedHold(it spool.Item) (*spool.Hold, error) {
	all, err := g.Node.Spool().TrashByID(it.ID)
	for i := range all {
		if all[i].Message.Queue == it.Queue {
			return all[i].Message.Hold, err
		}
	}
	return nil, err
}

// hisAlone leaves out what others are to get as well: a reader removes nothing of theirs.
func (w *worker) hisAlone(reader mail.Address, items []spool.Item) ([]spool.Item, error) {
	var out []spool.Item
	for _, it := range items {
		msg, ok, err := w.h.Node.Spool().Message(it.Queue, it.ID)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		if ok && (len(msg.To) != 1 || !isFor(&msg, reader)) {
			w.Barred++
			w.Warn(it.ID.String() + ": the message has other recipients and cannot be removed; it will expire automatically")
			continue
		}
		out = append(out, it)
	}
	return out, nil
}

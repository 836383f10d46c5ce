package api

import (
	"fmt"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// barredWords say why a customer may not release a message himself, and what to do.
var barredWords = map[policy.Barred]string{
	policy.ForVirus:     "a scanner found a virus in this message; if you still need it, contact your provider",
	policy.ForUnknown:   "this message has no virus scan result; ask your provider to release it",
	policy.ForProviders: "only your provider can release mail for this domain; contact your provider",
}

func ruleKeeps(id rulebook.ID) string {
	return "this message is held by your provider's " + id.String() + "; contact your provider"
}

// barred is why the caller may not release a message from quarantine; empty: he may. Who has no
// account here is the provider.
func (s *Server) barred(c Caller, msg *spool.Message) (string, error) {
	if c.Account == "" {
		return "", nil
	}
	if s.deps.WouldHold != nil {
		if id, err := s.deps.WouldHold(*msg); id != 0 || err != nil {
			return ruleKeeps(id), err
		}
	}
	to := make([]mail.Address, len(msg.To))
	for i, r := range msg.To {
		to[i] = r.Address
	}
	b, err := s.deps.Node.Policy().Barred(msg.Queue.Login(), to, msg.Fields, s.deps.Defaults())
	return barredWords[b], err
}

// mayRead refuses the text of a message that the caller may not release: it is all that he would get
// by that. rows are where the message is.
func (s *Server) mayRead(c Caller, rows []hit) error {
	held := func(h *spool.Hold) bool { return c.Account != "" && rulebook.Holder(h) != 0 && !rulebook.Passing(h) }
	for i := range rows {
		if !rows[i].Queue.IsQuarantine() && !held(rows[i].Hold) {
			return nil // he gets it anyhow
		}
	}
	for i := range rows {
		why, err := s.barred(c, &rows[i].Message)
		if err != nil {
			return err
		}
		if held(rows[i].Hold) {
			why = ruleKeeps(rulebook.Holder(rows[i].Hold))
		}
		if why != "" {
			return mail.Fail(mail.Denied, fmt.Sprintf("message %s: %s", rows[i].ID, why))
		}
	}
	return nil
}

// barredRow says the same of a message that the history knows.
func (s *Server) barredRow(c Caller, e *history.Entry) (string, error) {
	if c.Account == "" {
		return "", nil
	}
	msg, ok, err := s.deps.Node.Spool().Message(spool.QuarantineQueue(e.Login), e.Place.ID)
	if !ok || err != nil {
		return "", passable(err)
	}
	return s.barred(c, &msg)
}

// permitted leaves out what the caller may not release, and tells him of it: one by one where he
// has named them.
func (w *worker) permitted(items []spool.Item) ([]spool.Item, error) {
	c := callerOf(w.ctx)
	if c.Address != "" && w.cmd.Action == spool.ActRemove {
		return w.hisAlone(c.Address, items)
	}
	ruled := !w.kept && w.cmd.Action != spool.ActRetry // each would end a rule's hold
	if c.Account == "" || !ruled && (!w.kept || w.cmd.Action != spool.ActRelease) {
		return items, nil
	}
	var out []spool.Item
	for _, it := range items {
		msg, ok, err := w.s.deps.Node.Spool().Message(it.Queue, it.ID)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		if ruled && w.cmd.Action.OfRemoved() {
			if msg.Hold, err = w.s.removedHold(it); err != nil {
				return nil, err
			}
		}
		why := ""
		if id := rulebook.Holder(msg.Hold); ruled && id != 0 {
			why = ruleKeeps(id)
		} else if !ruled && ok && err == nil { // else the command says what is wrong
			if why, err = w.s.barred(c, &msg); err != nil {
				return nil, err
			}
		}
		if why == "" {
			out = append(out, it)
			continue
		}
		w.Barred++
		if w.named {
			w.warn(it.ID.String() + ": " + why)
		}
	}
	return out, nil
}

// removedHold is the hold that a message had when it was removed.
func (s *Server) removedHold(it spool.Item) (*spool.Hold, error) {
	all, err := s.deps.Node.Spool().RemovedByID(it.ID)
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
		msg, ok, err := w.s.deps.Node.Spool().Message(it.Queue, it.ID)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		if ok && (len(msg.To) != 1 || !isFor(&msg, reader)) {
			w.Barred++
			w.warn(it.ID.String() + ": the message has other recipients and cannot be removed; it will expire automatically")
			continue
		}
		out = append(out, it)
	}
	return out, nil
}

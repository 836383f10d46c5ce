package machine

import (
	"slices"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool/history"
)

func putForward(tx *txn, c relay.PutForward) error {
	if len(c.To) > relay.MaxForwardTargets && !tx.Since(relay.LargeGroupVersion) {
		return mail.Fail(mail.Invalid, "the forward has too many destinations")
	}
	c.KeepAuthor = !tx.Since(24)
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return err
	}
	if updated.SameSettings(old) && len(c.Bindings) == 0 {
		return nil
	}
	return tx.audit(c.By, "forward add", "account/"+string(c.Login), forwardJSON(c.From, updated), "")
}

func removeForward(tx *txn, c relay.RemoveForward) error {
	old, err := c.Apply(tx.Tx)
	if err != nil {
		return err
	}
	return tx.audit(c.By, "forward remove", "account/"+string(c.Login), forwardJSON(c.From, old), "")
}

func forwardJSON(from mail.Address, f *relay.Forward) string {
	return auditJSON(map[string]any{"from": from, "to": f.To, "keep": f.KeepCopy})
}

// addForwards adds the account's forwarded addresses to the recipients of a, because these are the addresses that
// the customer and the sender recognize. If the message was stored, it returns a history event for each forward.
func addForwards(a *history.Attempt, forwards []history.Forward, stored bool) (events []history.Event) {
	for _, fwd := range forwards {
		if fwd.Login != a.Login {
			continue
		}
		kind := history.Forwarded
		if fwd.KeepCopy {
			kind = history.Copied // the address is already among the recipients
		} else {
			a.To = append(a.To, fwd.From)
		}
		if stored {
			to := make([]string, len(fwd.To))
			for i := range to {
				to[i] = string(fwd.To[i])
			}
			events = append(events, history.Event{Kind: kind, To: []mail.Address{fwd.From}, Text: "to " + strings.Join(to, ", ")})
			if len(fwd.Skipped) > 0 {
				events = append(events, history.Event{Kind: history.Skipped, To: fwd.Skipped})
			}
		}
	}
	return events
}

// recordForwardOnly records a message in the history of the accounts that forward it to other customers and receive
// no copy themselves. mains is the result of mainTargets.
func (tx *txn) recordForwardOnly(c *intake.Message, mains map[mail.Login][]int, id mail.ID) error {
	for i, fwd := range c.History.Forwards {
		isRepeated := slices.ContainsFunc(c.History.Forwards[:i], func(o history.Forward) bool { return o.Login == fwd.Login })
		if isRepeated || mains[fwd.Login] != nil {
			continue
		}
		if exists, err := tx.ownerExists(fwd.Login, "out/"); err != nil || !exists {
			return err
		}
		a := history.Attempt{Login: fwd.Login, From: c.Mail.Enqueue.Envelope.From, Client: c.History.Client, Helo: c.History.Helo, Size: c.Mail.Enqueue.Size,
			Headers: c.History.Headers}
		events := addForwards(&a, c.History.Forwards, true)
		if err := tx.history.RecordArrival(id, &a); err != nil {
			return err
		}
		for _, e := range events {
			if err := tx.history.RecordEvent(fwd.Login, id, e); err != nil {
				return err
			}
		}
	}
	return nil
}

package machine

import (
	"slices"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

func putForward(m *moves, c relay.PutForward) error {
	was, is, err := c.Apply(m.Tx, m.Now)
	if err != nil || was != nil && was.KeepCopy == is.KeepCopy && slices.Equal(was.To, is.To) {
		return err
	}
	return m.audit(c.By, "forward add", "account/"+string(c.Login), notedForward(c.From, is), "")
}

func removeForward(m *moves, c relay.RemoveForward) error {
	was, err := c.Apply(m.Tx)
	if err != nil {
		return err
	}
	return m.audit(c.By, "forward remove", "account/"+string(c.Login), notedForward(c.From, was), "")
}

func notedForward(from mail.Address, f *relay.Forward) string {
	return noted(map[string]any{"from": from, "to": f.To, "keep": f.KeepCopy})
}

// passedOn puts the addresses whose mail an account forwards among the recipients of an attempt: they are
// those that it and the sender know.
func passedOn(a *history.Attempt, all []history.Forward, kept bool) (events []history.Event) {
	for _, p := range all {
		if p.Login != a.Login {
			continue
		}
		what := history.Forwarded
		if p.KeepCopy {
			what = history.Copied // he is among the recipients as it is
		} else {
			a.To = append(a.To, p.From)
		}
		if kept {
			to := make([]string, len(p.To))
			for i := range to {
				to[i] = string(p.To[i])
			}
			events = append(events, history.Event{Kind: what, To: []mail.Address{p.From}, Text: "to " + strings.Join(to, ", ")})
		}
	}
	return events
}

// onlyPassed writes down a message for accounts that get nothing of it themselves, for they forward it
// to other customers.
func (m *moves) onlyPassed(c *Arrive, id mail.ID) error {
	for i, p := range c.History.Forwards {
		if c.before(len(c.Message.Enqueue.Targets), p.Login) || slices.ContainsFunc(c.History.Forwards[:i], func(o history.Forward) bool { return o.Login == p.Login }) {
			continue
		}
		if there, err := m.has(p.Login, "out/"); err != nil || !there {
			return err
		}
		a := history.Attempt{Login: p.Login, From: c.Message.Enqueue.Envelope.From, Client: c.History.Client, Helo: c.History.Helo, Size: c.Message.Enqueue.Size}
		events := passedOn(&a, c.History.Forwards, true)
		if err := m.history.RecordArrival(id, &a); err != nil {
			return err
		}
		for _, e := range events {
			if err := m.history.RecordEvent(p.Login, id, e); err != nil {
				return err
			}
		}
	}
	return nil
}

package machine

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// What the history is told: of each message that arrives, in the same batch, and of what
// becomes of it.

// arrive keeps a message and writes it down.
func (m *moves) arrive(c Arrive, body []byte) (spool.EnqueueResult, error) {
	c.Message.Tracked = true
	out, err := m.EnqueueFiltered(c.Message, body)
	if err != nil {
		return out, err
	}
	id := out.ID
	if id == 0 { // nobody has room for it, and that is worth a row
		m.Flow.Rejected++
		id = m.NewID()
	}
	for i := range c.Message.Enqueue.Targets {
		login := c.of(i)
		if login == "" || out.Targets[i].Refusal == spool.NoAccount || c.before(i, login) {
			continue
		}
		if there, err := m.has(login, c.Message.Enqueue.Targets[i].Queue); err != nil || !there {
			if err != nil {
				return out, err
			}
			continue
		}
		if err := m.arrived(&c, &out, i, id); err != nil {
			return out, err
		}
	}
	return out, m.onlyPassed(&c, id)
}

// has reports whether an account is there to which mail in a queue belongs. Its own queues leave with
// it; what it has sent goes on, and is nobody's then.
func (m *moves) has(login mail.Login, q spool.QueueName) (bool, error) {
	if !q.IsOutbound() {
		return true, nil
	}
	a, err := directory.Reader{R: m.Tx}.Account(login)
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) { // a row that does not decode is one
		return true, nil
	}
	return a != nil, err
}

// of is the account in whose history a target stands: his whose queue it is, or who sends it.
func (c *Arrive) of(i int) mail.Login {
	login := c.Message.Enqueue.Targets[i].Queue.Login()
	if login == "" && i < len(c.Message.Copies) && c.Message.Copies[i].Sender != nil {
		return c.Message.Copies[i].Sender.Login
	}
	return login
}

// before reports whether an account has a target in front of target i.
func (c *Arrive) before(i int, login mail.Login) bool {
	for i--; i >= 0; i-- {
		if c.of(i) == login {
			return true
		}
	}
	return false
}

// arrived writes down what an account gets of a message, or sends to others: target first, and those
// behind it. Its queue, mailbox and quarantine share a row. Whoever fares worse than the others there has an
// event of his own.
func (m *moves) arrived(c *Arrive, out *spool.EnqueueResult, first int, id mail.ID) error {
	e, targets := &c.Message.Enqueue, c.Message.Enqueue.Targets
	login := c.of(first)
	lead := first // the verdict is that of who gets it, if anybody does
	for i := first; i < len(targets); i++ {
		if c.of(i) == login && !targets[i].Queue.IsQuarantine() {
			lead = i
			break
		}
	}
	part, kept := c.History.Decision(lead), targets[lead].Queue.IsQuarantine()
	a := history.Attempt{Login: login, From: e.Envelope.From, Client: c.History.Client, Helo: c.History.Helo, Size: e.Size,
		Verdict: part.Verdict, Score: part.Score, Reason: part.Reason}
	if kept {
		a.Verdict = history.Quarantine
	}
	apart := passedOn(&a, c.History.Forwards, out.ID != 0)
	for i := first; i < len(targets); i++ {
		t, full := &targets[i], out.Targets[i]
		if c.of(i) != login {
			continue
		}
		a.Outbound = a.Outbound || t.Queue.IsOutbound() && !c.Message.Copies[i].Sender.Forwarded
		from := len(a.To)
		for _, r := range t.To {
			a.To = append(a.To, r.Address)
		}
		switch to := a.To[from:len(a.To):len(a.To)]; {
		case full.Refusal == spool.OverQuota && out.ID == 0:
			a.Verdict, a.Reason = history.Reject, m.overQuota(full)
		case full.Refusal == spool.OtherTargetRefused && a.Verdict != history.Reject:
			a.Verdict, a.Reason = history.Reject, m.Wording("rejected because another recipient is over quota",
				"the message was refused as a whole, for another recipient had no room")
		case full.Refusal == spool.OverQuota:
			apart = append(apart, history.Event{Kind: history.Bounced, To: to, Text: m.overQuota(full)})
		case t.Queue.IsQuarantine() && !kept:
			apart = append(apart, history.Event{Kind: history.Quarantined, To: to, Text: c.History.Decision(i).Reason})
		}
	}
	if err := m.history.RecordArrival(id, &a); err != nil {
		return err
	}
	for _, e := range apart {
		if err := m.history.RecordEvent(login, id, e); err != nil {
			return err
		}
	}
	return nil
}

func (m *moves) overQuota(r spool.TargetResult) string {
	return fmt.Sprintf(m.Wording("over quota: %s of %s used", "there is no room: %s of %s are used"), mail.Size(r.Usage), mail.Size(r.Quota))
}

// whats are the spool's words as the history has them.
var whats = [...]history.EventKind{
	spool.DispositionDelivered: history.Delivered, spool.DispositionBounced: history.Bounced, spool.DispositionRemoved: history.Removed, spool.DispositionRequeued: history.Restored,
	spool.DispositionReleased: history.Released, spool.DispositionExpired: history.Expired, spool.DispositionPurged: history.Purged,
	spool.DispositionFetched: history.Collected, spool.DispositionDeleted: history.Deleted,
}

// passed is told by the spool what becomes of messages.
func (m *moves) passed(p spool.Disposition) error {
	login := p.Owner
	if login == "" {
		return nil // a letter of our own to the world
	}
	if there, err := m.has(login, p.Item.Queue); err != nil || !there {
		return err
	}
	if m.Since(15) && (p.Item.Queue.IsOutbound() || p.Kind == spool.DispositionPurged) { // such mail outlives its account
		a, err := directory.Reader{R: m.Tx}.Account(login)
		if err = unlessUndecodable(err); err != nil || a.CreatedAfter(p.Arrived) {
			return err
		}
	}
	e := history.Event{Kind: whats[p.Kind], To: p.To, By: p.By, Text: p.Reason, LastFailureAt: p.LastFailure.At, LastFailure: p.LastFailure.Reason}
	if err := m.history.RecordEvent(login, p.Item.ID, e); err != nil || p.Kind != spool.DispositionRequeued || !p.Item.Queue.IsQuarantine() {
		return err
	}
	return m.history.RecordEvent(login, p.Item.ID, history.Event{Kind: history.Quarantined, To: p.To}) // it is back there
}

// recordHistory writes down refused attempts. What was for an account that has gone since is nobody's.
func recordHistory(m *moves, c history.RecordRefusals) error {
	known := map[mail.Login]bool{"": true} // read by name only
	for i := range c.Attempts {
		m.Flow.Rejected += max(1, c.Attempts[i].Count)
		login := c.Attempts[i].Login
		there, asked := known[login]
		if !asked {
			a, err := directory.Reader{R: m.Tx}.Account(login)
			if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
				return err
			}
			there = a != nil || err != nil // a row that does not decode is one
			known[login] = there
		}
		if !there {
			c.Attempts[i].Login = ""
		}
	}
	return m.history.RecordRefusals(m.NewID(), c)
}

func expireHistory(m *moves, c history.Expire) (history.ExpireResult, error) {
	return m.history.Expire(c)
}

package enforce

import (
	"iter"
	"slices"
	"strings"

	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Stops reports a message without a hold that must not be delivered now. A rule suspends it: a letter of our own, or
// mail that somebody has released. Or a new rule that holds has not come to it yet. It gets its hold soon. Stops waits
// for no other node.
func (d *Desk) Stops(m *spool.Message) bool {
	b, err := d.book()
	if err != nil || len(b.Rules) == 0 {
		return err != nil
	}
	r := d.stopper(b, m)
	if r == nil {
		return false
	}
	d.mu.Lock()
	if len(d.strays) < batch {
		d.strays[spool.Item{Queue: m.Queue, ID: m.ID}] = r.ID
	}
	d.mu.Unlock()
	hint(d.noted)
	return true
}

func (d *Desk) stopper(b *rulebook.Book, m *spool.Message) *rulebook.Matcher {
	now := d.Cluster.Now()
	for _, r := range b.Rules {
		if r.Terms.Action == rulebook.Hold && r.Stage == rulebook.Fresh && r.InForce(now) && d.uncaught(r.ID, m) && d.keeps(r, m) {
			return r
		}
	}
	for _, l := range d.queued(m, rulebook.Mail{From: m.From}, b.Routes) {
		if r := b.Suspends(&l, now); r != nil {
			return r
		}
	}
	return nil
}

// uncaught reports whether a rule has yet to look at a message. The book does not hear that a rule is Caught.
func (d *Desk) uncaught(id rulebook.ID, m *spool.Message) bool {
	if left, swept := d.left(id); swept {
		return slices.Contains(left, spool.Item{Queue: m.Queue, ID: m.ID})
	}
	r, err := d.Cluster.Rulebook().Rule(id)
	return err == nil && r.Stage == rulebook.Fresh
}

// WouldHold gives the rule that would hold a message, were it not in quarantine; 0: there is none.
func (d *Desk) WouldHold(m spool.Message) (rulebook.ID, error) {
	b, err := d.book()
	if err != nil {
		return 0, err
	}
	login := m.Queue.Login()
	for _, r := range b.Rules {
		if r.Terms.Action != rulebook.Hold || !r.InForce(d.Cluster.Now()) {
			continue
		}
		for _, m.Queue = range []spool.QueueName{spool.InboundQueue(login, false), spool.MailboxQueue(login)} {
			if d.keeps(r, &m) {
				return r.ID, nil
			}
		}
	}
	return 0, nil
}

// queued gives l for each recipient of a queued message.
func (d *Desk) queued(m *spool.Message, l rulebook.Mail, hops bool) (all []rulebook.Mail) {
	l.For, l.Queue = m.Queue.Login(), m.Queue
	passed := m.Sender != nil && m.Sender.Forwarded
	if passed {
		l.For = m.Sender.Login
	} else if m.Sender != nil {
		l.By = m.Sender.Login
	}
	for _, to := range m.To {
		if l.To = to.Address; hops {
			l.Hop = d.hop(m.Queue, l.To)
		}
		all = append(all, l)
		if first, ok := strings.CutPrefix(to.Original, "rfc822;"); ok && passed {
			l.To = mail.Address(first)
			all = append(all, l)
		}
	}
	return all
}

// waiting gives the queued messages that a rule would keep, and nil for each that it would not: whoever asks may have
// no more time. What is in a mailbox has arrived.
func (d *Desk) waiting(r *rulebook.Matcher, err *error) iter.Seq[*spool.Message] {
	return func(yield func(*spool.Message) bool) {
		rows := d.Cluster.Spool()
		var qerr error
		for q := range rows.Queues("", &qerr) {
			if !q.Name.IsPushed() || q.Messages == 0 {
				continue
			}
			var merr error
			for m := range rows.Messages(q.Name, 0, &merr) {
				var found *spool.Message
				if r.Takes(m.Hold) && d.keeps(r, &m) {
					found = &m
				}
				if !yield(found) {
					return
				}
			}
			if *err = hard(merr); *err != nil {
				return
			}
		}
		*err = hard(qerr)
	}
}

// hard leaves out the error of a row that does not decode: whoever wants to deliver it finds that.
func hard(err error) error {
	if rulebook.Undecodable(err) {
		return nil
	}
	return err
}

// keeps looks into the history and the text only where the rule asks for what stands there.
func (d *Desk) keeps(r *rulebook.Matcher, m *spool.Message) bool {
	c, l := &r.Terms.When, rulebook.Mail{From: m.From}
	if c.Client+c.Helo != "" || c.Sender != "" && m.Sender != nil { // mail to the world may leave in another name
		if way, _ := d.Cluster.History().Lookup(history.AttemptID{ID: m.ID}, ""); len(way) > 0 {
			l.From, l.Client, l.Helo = way[0].From, way[0].Client, way[0].Helo
		}
	}
	all := d.queued(m, l, c.Route != "")
	i := slices.IndexFunc(all, func(l rulebook.Mail) bool { return r.MayMatch(&l) })
	if i < 0 || c.Subject == "" {
		return i >= 0
	}
	text, err := d.Cluster.Spool().OpenBody(m.Body)
	if err != nil { // it has left
		return false
	}
	defer text.Close()
	all[i].Subject = subjectOf(text)
	return r.Matches(&all[i])
}

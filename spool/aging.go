package spool

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Time alone returns no mail of a customer. It goes back when an attempt has failed after it reached its domain's
// greatest age, and the day before that was one of attempts. So during its last day the leader looks at the queue by a
// command every now and then. A look that finds it stopped or not tried, or that comes late because all nodes were off or
// the clock has leapt, lets that day begin anew.
const (
	agesLook  = 30 * time.Minute // between two looks
	agesBreak = 2 * time.Hour    // a longer time without one is a break
	agesCalm  = time.Hour        // so long after the queue's last success its mail is still moving
)

// How the words begin of attempts that failed by a fault of ours. They say nothing of the customer's server, and are not
// for strangers. Rows keep them, so never change them.
const (
	FaultBug   = "internal error"
	FaultStuck = "the push session moved nothing"
	FaultQueue = "the queue cannot be read"
	FaultBody  = "the message cannot be read from the spool"
)

func ourFault(words string) bool {
	return slices.ContainsFunc([]string{FaultBug, FaultStuck, FaultQueue, FaultBody}, func(f string) bool { return strings.HasPrefix(words, f) })
}

// Age does to mail what the ages of its domains ask for. What does not hold any more is passed over.
type Age struct {
	Look   []QueueName `cbor:"1,keyasint,omitempty"`
	Tell   []Item      `cbor:"2,keyasint,omitempty"` // as in Overdue
	Quiet  []Item      `cbor:"3,keyasint,omitempty"`
	Return []Item      `cbor:"4,keyasint,omitempty"`
}

// Len is how much it names.
func (c *Age) Len() int { return len(c.Look) + len(c.Tell) + len(c.Quiet) + len(c.Return) }

// Aged says what an Age did.
type Aged struct {
	Late     []Item `cbor:"1,keyasint,omitempty"` // of Quiet and Tell
	Returned []Item `cbor:"2,keyasint,omitempty"` // for some recipients, or all
}

// aging is a queue with the ages of its domains, at one moment.
type aging struct {
	q       *Queue
	now     mail.Time
	ages    map[mail.Domain]*DomainAges
	stopped bool // nobody may try it, or can
}

func (r Reader) aging(q *Queue, rows []DomainAges, now mail.Time) (*aging, error) {
	s, err := r.Suspended(q.Name, now)
	a := &aging{q: q, now: now, ages: map[mail.Domain]*DomainAges{}, stopped: s != nil || q.held(now) || ourFault(q.LastWords)}
	for i := range rows {
		a.ages[rows[i].Domain] = &rows[i]
	}
	return a, err
}

// inVain reports that a recipient was tried when its message was so old, and is still here.
func (a *aging) inVain(msg *Message, r *Recipient, age time.Duration) bool {
	ended := a.q.Claim == nil && a.q.LastAttempt >= msg.Arrived.Add(age) // of a claim that ran out nothing is known
	return age != 0 && !a.stopped && ended && !ourFault(r.Last.Text) && (a.q.Failing || r.Last != mail.Reply{})
}

// moving reports a queue from which mail leaves. It fails as a whole if one of its routes does, so what is still
// here may only be waiting for its turn.
func (a *aging) moving() bool { return a.q.LastSuccess.Add(agesCalm) > a.q.LastAttempt }

// late reports a recipient of whom the sender is to hear.
func (a *aging) late(msg *Message, r *Recipient) bool {
	of := a.ages[r.Address.Domain()]
	return of != nil && !msg.Overdue && !msg.From.IsNull() && r.Notify.OnDelay() &&
		msg.Hold.inForce(a.now) < a.q.LastAttempt && a.inVain(msg, r, of.Ages.DelayAfter)
}

// over reports a recipient whose mail goes back.
func (a *aging) over(msg *Message, r *Recipient) bool {
	of := a.ages[r.Address.Domain()]
	return of != nil && !a.moving() && max(of.Spared, msg.Hold.inForce(a.now).Add(heldLook)) <= a.q.LastAttempt && a.inVain(msg, r, of.Ages.MaxAge)
}

// unseen reports a recipient in its last day for whose domain a look is due.
func (a *aging) unseen(msg *Message, r *Recipient) bool {
	of := a.ages[r.Address.Domain()]
	return of != nil && of.Ages.MaxAge != 0 && msg.Arrived.Add(of.Ages.MaxAge-heldLook) <= a.now && of.Looked.Add(agesLook) <= a.now
}

func anyTo(msg *Message, is func(*Message, *Recipient) bool) bool {
	return slices.ContainsFunc(msg.To, func(r Recipient) bool { return is(msg, &r) })
}

// Aging is a message for which an Age has something to do.
type Aging struct {
	Message
	Look bool // at its queue
	Late bool
	Over bool
}

// Aging gives them by queue, in order of arrival.
func (r Reader) Aging(now mail.Time, err *error) iter.Seq[Aging] {
	return func(yield func(Aging) bool) {
		for rows := range r.agesBelow([]byte(agesPrefix), err) {
			more, failed := r.agingIn(rows, now, yield)
			if failed != nil && !undecodable(failed) { // a damaged row hides no other queue
				*err = failed
				return
			}
			if !more {
				return
			}
		}
	}
}

func (r Reader) agingIn(rows []DomainAges, now mail.Time, yield func(Aging) bool) (more bool, err error) {
	q, _, err := r.Queue(rows[0].Queue)
	if err != nil || q.Messages == 0 {
		return true, err
	}
	a, err := r.aging(&q, rows, now)
	if err != nil {
		return true, err
	}
	least, look := GreatestAge, true
	for _, row := range rows {
		if row.Ages.DelayAfter != 0 {
			least = min(least, row.Ages.DelayAfter)
		}
		if row.Ages.MaxAge != 0 {
			least = min(least, row.Ages.MaxAge-heldLook)
		}
	}
	for msg := range r.Messages(q.Name, 0, &err) {
		if msg.Arrived.Add(least) > now {
			break
		}
		is := Aging{Message: msg, Look: look && anyTo(&msg, a.unseen), Late: anyTo(&msg, a.late), Over: anyTo(&msg, a.over)}
		if look = look && !is.Look; (is.Look || is.Late || is.Over) && !yield(is) {
			return false, nil
		}
	}
	return true, err
}

// Apply does it. stands says whether the domain of a row is still the one that was given these ages.
func (c Age) Apply(m *Moves, stands func(*DomainAges) (bool, error)) (out Aged, err error) {
	if n := c.Len(); n < 1 || n > MaxItems {
		return out, invalid("cannot process %d queues and messages in one command; use 1 to %d", n, MaxItems)
	}
	seen := map[QueueName]*aging{} // read by name only
	look := func(name QueueName) (a *aging, err error) {
		if seen[name] == nil {
			seen[name], err = lookAtAges(m, name, stands)
		}
		return seen[name], err
	}
	each := func(items []Item, done *[]Item, do func(*aging, *Message) (bool, error)) error {
		for _, it := range items {
			a, err := look(it.Queue)
			if err != nil {
				return err
			}
			msg, did, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
			if err == nil && did {
				did, err = do(a, &msg)
			}
			if err != nil && !undecodable(err) { // whoever wants to deliver it finds that
				return err
			}
			if did && err == nil {
				*done = append(*done, it)
			}
		}
		return nil
	}
	for _, name := range c.Look {
		if _, err := look(name); err != nil {
			return out, err
		}
	}
	quiet := func(a *aging, msg *Message) (bool, error) { return a.tellLate(m, msg, false) }
	tell := func(a *aging, msg *Message) (bool, error) { return a.tellLate(m, msg, true) }
	bounce := func(a *aging, msg *Message) (bool, error) { return a.returnOld(m, msg) }
	if err = each(c.Return, &out.Returned, bounce); err == nil {
		err = each(c.Quiet, &out.Late, quiet)
	}
	if err == nil {
		err = each(c.Tell, &out.Late, tell)
	}
	return out, err
}

// lookAtAges notes whether a queue has been tried without a break since the last look.
func lookAtAges(m *Moves, name QueueName, stands func(*DomainAges) (bool, error)) (*aging, error) {
	r := Reader{R: m.Tx}
	q, _, err := r.Queue(name)
	if undecodable(err) {
		return &aging{q: &q}, nil // of which nothing is old
	}
	if err != nil {
		return nil, err
	}
	rows, err := r.agesIn(name)
	if err != nil {
		return nil, err
	}
	a, err := r.aging(&q, rows, m.Now)
	if err != nil {
		return nil, err
	}
	for i := range rows {
		row := &rows[i]
		if a.stopped || m.Now.Sub(row.Looked) > agesBreak || m.Now.Sub(q.LastAttempt) > m.Set.Retry+agesBreak {
			row.Spared = m.Now.Add(heldLook)
		}
		row.Looked = m.Now
		is, err := stands(row)
		if err == nil && is {
			err = putAges(m.Tx, row)
		} else if err == nil {
			delete(a.ages, row.Domain)
			err = m.ForgetAges(name, row.Domain)
		}
		if err != nil {
			return nil, err
		}
	}
	if m.Lent != nil && name.IsAccount() {
		until, err := m.Lent(name)
		a.stopped = a.stopped || until > m.Now
		return a, err
	}
	return a, nil
}

// unreachable is the reason that senders get in place of a network error, which would reveal the customer's address.
func (m *Moves) unreachable() string {
	return m.Wording("the recipient's mail server is unreachable", "the recipient's mail server is not reached")
}

func (a *aging) tellLate(m *Moves, msg *Message, tell bool) (bool, error) {
	var to []OwedRecipient
	for _, r := range msg.To {
		if !a.late(msg, &r) {
			continue
		}
		o := OwedRecipient{Address: r.Address, Original: r.Original, Action: NotifyDelayed, Cause: FailRemote, Reply: r.Last, Last: a.q.LastAttempt}
		if o.Reply.Code == 0 {
			o.Reply = mail.Reply{Text: m.unreachable()}
		}
		if of := a.ages[r.Address.Domain()]; of.Ages.MaxAge != 0 {
			o.Until = max(msg.Arrived.Add(of.Ages.MaxAge), of.Spared)
		}
		to = append(to, o)
	}
	if len(to) == 0 {
		return false, nil
	}
	if tell {
		if err := m.oweKeeping(msg, to); err != nil {
			return false, err
		}
	}
	msg.Overdue = true
	return true, m.putMessage(msg)
}

// returnOld fails the recipients whose time is over. They can be brought back for a while, as those that a server has refused.
func (a *aging) returnOld(m *Moves, msg *Message) (bool, error) {
	old, left := *msg, []Recipient(nil)
	old.To = nil
	for _, r := range msg.To {
		if !a.over(msg, &r) {
			left = append(left, r)
			continue
		}
		why := m.unreachable()
		if r.Last.Code != 0 {
			why = m.Wording("last reply: ", "its server said: ") + r.Last.String()
		}
		of := a.ages[r.Address.Domain()]
		format := m.Wording("mail for %s expires after %s in the queue; %s", "mail for %s waits no longer than %s; %s")
		r.Last = mail.Reply{Code: 451, Status: mail.Status{4, 4, 7},
			Text: clip(fmt.Sprintf(format, of.Domain, mail.FormatDuration(of.Ages.MaxAge), why))}
		old.To = append(old.To, r)
	}
	if len(old.To) == 0 {
		return false, nil
	}
	err := errors.Join(m.pass(msg, PassedBack, old.To, "", old.To[0].Last.String()), m.keepReturned(&old, old.To, m.Wording("queue expiry", "its age")))
	if to := reported(&old, NotifyFailed, FailExpired, func(r *Recipient) mail.Reply { return r.Last }, a.q.LastAttempt); err == nil && len(to) > 0 {
		err = m.oweKeeping(msg, to)
	}
	if err != nil {
		return false, err
	}
	if msg.To = left; len(left) > 0 {
		return true, m.putMessage(msg)
	}
	return true, errors.Join(m.takeOut(a.q, msg), m.dropBody(msg.Body), m.arrange(a.q), m.putQueue(a.q))
}

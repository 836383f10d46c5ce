package machine

import (
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// storeMessage stores new mail. If a limit defers the message or no target accepts it, the result has no ID and the
// mirror copies are dropped. c.Rules is used only if applyRules is set.
func (m *moves) storeMessage(c intake.Message, applyRules bool, body []byte) (out spool.EnqueueResult, err error) {
	// 1. Apply the operator rules, which may hold or defer the message.
	var ruling rulebook.Ruling
	if applyRules {
		if ruling, err = m.evaluateRules(c.Rules.Marks, &c.Mail); err != nil {
			return out, err
		}
	}
	if ruling.Over != nil {
		if out, err = m.DeferEnqueue(c.Mail, ruling.Over.Refusal()); err != nil {
			return out, err
		}
		return out, m.keepCopies(c.MirrorCopies, &out)
	}

	// 2. Record the maildrop file, so that it is stored only once.
	if c.Pickup != nil {
		if err := c.Pickup.Apply(m.Tx); err != nil {
			return out, err
		}
	}

	// 3. Charge the sending limits, which may also hold or defer the message.
	var deferral *mail.Reply
	if c.Sent != nil {
		if deferral, err = m.chargeSender(c.Sent, &c.Mail); err != nil {
			return out, err
		}
	}

	// 4. Queue the message and write its history.
	if deferral != nil {
		out, err = m.DeferEnqueue(c.Mail, *deferral)
	} else {
		out, err = m.arrive(Arrive{Message: c.Mail, History: c.History}, body)
	}
	if err != nil {
		return out, err
	}

	// 5. Record the traffic. If nothing was queued, allow the maildrop file to be retried instead.
	if out.ID != 0 {
		err = m.recordTraffic(&c.Mail, &out)
	} else if c.Pickup != nil {
		err = c.Pickup.Undo(m.Tx)
	}
	if err != nil {
		return out, err
	}

	// 6. Store the mirror copies of the targets that accepted the message.
	if err := m.keepCopies(c.MirrorCopies, &out); err != nil || out.ID == 0 {
		return out, err
	}

	// 7. Count the message for the rules that matched.
	return out, ruling.Count(m.Tx, m.Now)
}

// evaluateRules adds the holds of the marked rules to a, and checks their rate limits.
func (m *moves) evaluateRules(marks []rulebook.Mark, a *spool.EnqueueFiltered) (rulebook.Ruling, error) {
	ruling, err := rulebook.Judge(&m.Txn, marks, a)
	for err == nil && ruling.Over != nil && m.replay.waiveLimit() { // the other rules still apply
		marks = slices.DeleteFunc(marks, func(mark rulebook.Mark) bool { return mark.ID == ruling.Over.ID })
		ruling, err = rulebook.Judge(&m.Txn, marks, a)
	}
	return ruling, err
}

// chargeSender charges a message to its sender's limits, and holds its outbound copies if the sender is suspect.
// If a limit is exceeded, it returns the reply that defers the message.
func (m *moves) chargeSender(sent *relay.Submission, a *spool.EnqueueFiltered) (deferral *mail.Reply, err error) {
	charged, err := sent.Charge(m.Tx, m.Now, a.Enqueue.Size)
	if err != nil {
		return nil, err
	}
	if charged.Rejection != nil && !m.replay.waiveLimit() {
		return charged.Rejection, nil
	}
	if charged.HoldReason != "" {
		a.Copies = m.held(a, charged.HoldReason)
	}
	if charged.BecameSuspect {
		err = m.trust(sent.Client, relay.Suspect, relay.Actor, relay.Burst.String())
	}
	return nil, err
}

// recordTraffic records the original senders of a queued message's forwarded copies, and counts the message in the
// usage of its recipient domains.
func (m *moves) recordTraffic(a *spool.EnqueueFiltered, out *spool.EnqueueResult) error {
	for _, one := range a.Copies {
		if one.OriginalFrom != "" {
			if err := relay.PutSRSSender(m.Tx, m.Now, one.From, one.OriginalFrom); err != nil {
				return err
			}
		}
	}
	return m.got(a, out)
}

// held gives the copies of a message of which none leaves for the world.
func (m *moves) held(a *spool.EnqueueFiltered, why string) []spool.Copy {
	copies := make([]spool.Copy, len(a.Enqueue.Targets))
	copy(copies, a.Copies)
	for i, t := range a.Enqueue.Targets {
		if t.Queue.IsOutbound() && rulebook.Passing(copies[i].Hold) {
			copies[i].Hold = &spool.Hold{By: relay.Actor, Reason: why, At: m.Now}
		}
	}
	return copies
}

// got counts a message for the domains of customers that it has come for.
func (m *moves) got(a *spool.EnqueueFiltered, out *spool.EnqueueResult) error {
	for i, t := range a.Enqueue.Targets {
		login := t.Queue.Login()
		if login == "" || t.Queue.IsQuarantine() || out.Targets[i].Refusal != spool.Accepted {
			continue
		}
		for n, r := range t.To {
			domain := r.Address.Domain()
			if slices.ContainsFunc(t.To[:n], func(o mail.Recipient) bool { return o.Address.Domain() == domain }) {
				continue
			}
			if err := relay.CountInbound(m.Tx, m.Now, login, domain, a.Enqueue.Size); err != nil {
				return err
			}
		}
	}
	return nil
}

// The commands below are the log formats of an intake.Message. They are nested because each protocol version wrapped
// the format of an earlier one. The current format is Screened[Mirrored]. The two oldest, spool.Enqueue and Arrive,
// consist of step 4 alone.

// Carry is Arrive for a message that also counts for what customers send.
type Carry struct {
	Message spool.EnqueueFiltered `cbor:"1,keyasint"`
	History history.Arrival       `cbor:"2,keyasint"`
	Sent    *relay.Submission     `cbor:"3,keyasint,omitempty"` // a customer sends it to the world; nil: it comes from there, or stays here
}

// Collect is Carry for mail that a local program has left in a file.
type Collect struct {
	Carry Carry        `cbor:"1,keyasint"`
	From  relay.Pickup `cbor:"2,keyasint"`
}

// Mirrored is a message with encrypted copies, which are kept if it is.
type Mirrored struct {
	Carry  Carry                `cbor:"1,keyasint"`
	From   *relay.Pickup        `cbor:"2,keyasint,omitempty"` // as in Collect
	Copies []catalog.StagedCopy `cbor:"3,keyasint"`
}

// Ruled is a message that operators' rules are about.
type Ruled struct {
	Message Mirrored        `cbor:"1,keyasint"`
	Marks   []rulebook.Mark `cbor:"2,keyasint"`
}

func (c *Carry) message() intake.Message {
	return intake.Message{Mail: c.Message, History: c.History, Sent: c.Sent}
}

func (c *Mirrored) message() intake.Message {
	msg := c.Carry.message()
	msg.Pickup, msg.MirrorCopies = c.From, c.Copies
	return msg
}

func (m *moves) carry(c Carry, body []byte) (spool.EnqueueResult, error) {
	return m.storeMessage(c.message(), false, body)
}

func (m *moves) collect(c Collect, body []byte) (spool.EnqueueResult, error) {
	msg := c.Carry.message()
	msg.Pickup = &c.From
	return m.storeMessage(msg, false, body)
}

func (m *moves) mirrored(c Mirrored, body []byte) (spool.EnqueueResult, error) {
	return m.storeMessage(c.message(), false, body)
}

func (m *moves) ruled(c Ruled, body []byte) (spool.EnqueueResult, error) {
	msg := c.Message.message()
	msg.Rules.Marks = c.Marks
	return m.storeMessage(msg, true, body)
}

func (m *moves) screenedIntake(c Mirrored, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	msg := c.message()
	msg.Rules, msg.MirrorCopies = *rules, catalog.WithMissing(c.Copies, msg.Mail.Enqueue.Targets)
	return m.storeMessage(msg, len(rules.Marks) > 0, body)
}

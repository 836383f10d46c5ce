package machine

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file generates forwarded mail, and models the return of the copies that fail without a DSN.

// forgedHeader is the filter's summary header for spam with a forged sender.
const forgedHeader = "X-Bsmtpd-Filter: tag; " + spool.ForgedParam + ";\r\n"

func (m *message) isForged() bool { return m.headers == forgedHeader }

// stepForward stores a forwarded message, or settles a pending DSN or return.
func (sim *simulation) stepForward() {
	g := sim.spoolGen
	if !g.isUpgraded() {
		sim.submit(g.plainMessage())
		return
	}
	sim.submit(pick(g.rng, g.forwardedMessage, g.forwardedMessage, g.report, g.report, g.discardDSN, g.act)())
}

func (g *spoolGenerator) forwardSource() mail.ForwardSource {
	login := pick(g.rng, logins[:3]...)
	return mail.ForwardSource{Login: login, Created: g.base.createdAt[login], Forward: pick[mail.Address](g.rng, "", "", "sales@example.com")}
}

// forwardedMessage generates a message with recipients from up to two forwards, of which the first may keep a copy.
func (g *spoolGenerator) forwardedMessage() proposal {
	c, body := g.newEnqueue()
	sources := []mail.ForwardSource{g.forwardSource(), g.forwardSource()}
	mailbox := spool.MailboxQueue(sources[0].Login)
	rcpt := mail.Address(fmt.Sprintf("k%d@example.com", g.seq))
	hasMailbox := slices.ContainsFunc(c.Targets, func(t spool.Target) bool { return t.Queue == mailbox })
	if !hasMailbox && g.rng.IntN(2) == 0 {
		c.Targets = append(c.Targets, spool.Target{Queue: mailbox, To: []mail.Recipient{{Address: rcpt}}})
	}
	a := spool.EnqueueFiltered{Enqueue: c, Authenticated: g.rng.IntN(4) == 0}
	unverified := g.rng.IntN(2) == 0
	for _, t := range c.Targets {
		headers := pick(g.rng, "", "", "X-Verdict: good\r\n", "X-Verdict: good\r\n", forgedHeader)
		a.Copies = append(a.Copies, spool.Copy{PrependHeaders: headers})
		for i := range t.To {
			to := &t.To[i]
			if headers == forgedHeader { // the model cannot tell when a domain's queue lifetime withholds a DSN
				to.Address = mail.Address(to.Address.Local() + "@example.net")
			}
			f := mail.Forwarding{ForwardSource: pick(g.rng, sources...), Unverified: unverified && t.Queue.IsOutbound()}
			f.Rcpts = []mail.ForwardedRcpt{{Address: pick(g.rng, rcpt, "all@example.com"), Copies: len(c.Targets)}}
			if t.Queue == mailbox {
				f.ForwardSource = sources[0]
				f.KeptFor = []mail.Address{c.Targets[0].To[0].Address}
			}
			if g.rng.IntN(8) > 0 {
				to.Forwarding = &f
			}
		}
	}
	return proposal{intake.Message{Source: intake.Report, Mail: a}, body}
}

// report generates the message that settles a pending DSN of any kind. For a return, it occasionally has the wrong mailbox.
func (g *spoolGenerator) report() proposal {
	dsn, ok := g.pickPendingDSN()
	if !ok {
		return g.forwardedMessage()
	}
	g.seq++
	login := pick(g.rng, logins...)
	if dsn.IsReturn() && g.rng.IntN(10) > 0 {
		login = dsn.Report.Source.Login
		if _, exists := g.base.accounts[login]; !exists && dsn.Key.Queue.IsAccount() {
			login = dsn.Key.Queue.Login()
		}
	}
	body := []byte(fmt.Sprintf("report %d %s", g.seq, strings.Repeat("x", g.rng.IntN(400))))
	to := mail.Recipient{Address: mail.Address(login) + "@provider.example", Notify: mail.NotifyNever}
	c := spool.Enqueue{Size: int64(len(body)), SettlesDSN: &dsn.Key}
	c.Targets = []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{to}}}
	return g.messageProposal(intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: c}}, body)
}

// failedCopy is what the pending DSN or return of a copy retains.
type failedCopy struct {
	msg      message
	returnTo *mail.Forwarding // nil if the copy is never returned
}

// failureMode selects the exceptions that apply to a permanent failure.
type failureMode struct {
	toTrash    bool
	withheld   bool // the sender is forged, and gets no DSN
	byOperator bool
}

// failRecipient models a permanent failure, which leads to a DSN, a return or neither.
func (m *spoolModel) failRecipient(it spool.Item, msg *message, to mail.Recipient, mode failureMode) {
	f := to.Forwarding
	failed := failedCopy{msg: *msg}
	if it.Queue.IsOutbound() { // these headers were meant for the destination
		failed.msg.headers = ""
		failed.msg.skipBytes = 0
	}
	wasDelivered := mode.byOperator && it.Queue.IsMailbox()
	if f != nil && f.Login != it.Queue.Login() && !wasDelivered && !failed.msg.isForged() && !msg.virus {
		failed.returnTo = f
	}
	isUnverified := f != nil && f.Unverified
	state := stateFailedNoDSN
	switch {
	case mode.withheld:
	case to.Notify.OnFailure() && !msg.nullSender && !isUnverified:
		state = stateDSNPending
	case failed.returnTo != nil:
		state = stateReturnPending
	}
	k := copyKey{it.ID, it.Queue, to.Address}
	m.copies[k] = copyStatus{state: state}
	m.failed[k] = failed
}

// failedCopyOf returns the failure of a recipient of a pending DSN. It is zero if the DSN reports success.
func (m *spoolModel) failedCopyOf(k spool.DSNKey, to mail.Address) failedCopy {
	key := copyKey{k.ID, k.Queue, to}
	if m.copies[key].sent {
		return failedCopy{}
	}
	return m.failed[key]
}

// isQuotaExempt reports whether a message is a report about a forward, or the bounce of a customer's own mail.
func (m *spoolModel) isQuotaExempt(c spool.Enqueue) bool {
	if c.SettlesDSN == nil || m.protocol < spool.ForwardingVersion {
		return false
	}
	d := m.pendingDSNs[*c.SettlesDSN]
	if d.settled {
		return false
	}
	isOwnBounce := func(to mail.Address) bool { return m.failedCopyOf(*c.SettlesDSN, to).msg.authenticated }
	return d.report != nil || slices.ContainsFunc(d.to, isOwnBounce)
}

// discardDSN models spool.DiscardDSN, which returns the forwarded copies unless another DSN has reported them.
func (m *spoolModel) discardDSN(c spool.DiscardDSN, err error) {
	m.settleDSN(c.Key, stateDSNDiscarded, err)
	d := m.pendingDSNs[c.Key]
	if err != nil || c.Reported || d.report != nil {
		return
	}
	for _, to := range d.to {
		if m.failedCopyOf(c.Key, to).returnTo != nil {
			m.changeState(copyKey{c.Key.ID, c.Key.Queue, to}, stateReturnPending)
		}
	}
}

// returnHolder returns who gets the pending return d from the queue q: the forwarder, or else the account of that queue.
func (m *model) returnHolder(source mail.ForwardSource, q spool.QueueName, d pendingDSN) (_ mail.ForwardSource, exists bool) {
	if _, exists = m.accounts[source.Login]; exists && m.createdAt[source.Login] == source.Created {
		return source, true
	}
	login := q.Login()
	if _, exists = m.accounts[login]; exists && q.IsAccount() && m.createdAt[login] <= d.created {
		return mail.ForwardSource{Login: login, Created: m.createdAt[login], Forward: d.to[0]}, true
	}
	return source, false
}

// enqueueNotice models a generated message. The report about a return also stores the returned message.
func (m *model) enqueueNotice(index uint64, c spool.Enqueue, body []byte, r machine.Reply) {
	var d pendingDSN
	if c.SettlesDSN != nil {
		d = m.spool.pendingDSNs[*c.SettlesDSN]
	}
	if d.settled || !d.isReturn() {
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c}, body, r)
		return
	}
	failed := m.spool.failedCopyOf(*c.SettlesDSN, d.to[0])
	source, exists := m.returnHolder(failed.returnTo.ForwardSource, c.SettlesDSN.Queue, d)
	mailbox := spool.MailboxQueue(source.Login)
	if c.Targets[0].Queue != mailbox {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	if !exists {
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	reportID := mustResult[spool.EnqueueResult](r).ID
	o := m.spool.overflows[source.Login]
	isCopy := func(id mail.ID) bool {
		msg := m.spool.queues[spool.Item{Queue: mailbox, ID: id}]
		return msg != nil && msg.bodyID == failed.msg.bodyID
	}
	if !isCopy(c.SettlesDSN.ID) && !slices.ContainsFunc(o.Recent, isCopy) { // it is neither kept nor returned already
		it := spool.Item{Queue: mailbox, ID: reportID - 1}
		msg := &message{headers: failed.msg.headers, skipBytes: failed.msg.skipBytes, body: failed.msg.body, bodyID: failed.msg.bodyID,
			nullSender: failed.msg.nullSender, arrivedAt: m.now, to: slices.Clone(c.Targets[0].To)}
		m.spool.queues[it] = msg
		m.spool.setState(it, msg, stateQueued)
		m.history.attempts.add(it.ID, source.Login, m.now)
		o.AddReturned(it.ID, msg.size())
	}
	o.Returned += c.Size
	m.spool.overflows[source.Login] = o
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c}, body, r)
	m.spool.pauseIfOverQuota(source, spool.Item{Queue: mailbox, ID: reportID})
}

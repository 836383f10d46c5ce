package session

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// outboundCutOffs finds out whose mail an outbound destination answers with 421 or a reset. ErrorBudget such messages
// hold their sender, as many senders their account, and as many accounts the whole queue. The errorBudget's mutex guards
// it.
type outboundCutOffs struct {
	parties     map[party]cutOffs
	newAccounts map[mail.Login]bool // accounts whose first cut-off is recent, and later than the last delivery
}

type cutOffs struct {
	recent int // a sender's messages or an account's senders, within Settings.OutboundRetryMin
	older  int // all earlier ones
	last   mail.Time
}

// partiesOf returns the keys of a sender and of its account, which differ even for mail that has neither.
func partiesOf(from mail.Address, login mail.Login) (sender, account party) {
	return party{sender: "<" + senderOf(from) + ">", account: login}, party{account: login}
}

func (o *outboundCutOffs) update(p party, f func(*cutOffs)) {
	if o.parties == nil {
		o.parties = map[party]cutOffs{}
		o.newAccounts = map[mail.Login]bool{}
	}
	c := o.parties[p]
	f(&c)
	o.parties[p] = c
}

// learn counts a stored cut-off. Without that, each new message would start the count again.
func (o *outboundCutOffs) learn(a *attempt, m *spool.Message, d *spool.Deferral) {
	older := d.Interruptions
	isRecent := d.At.Add(a.deps.Settings.OutboundRetryMin) > a.began && !a.cause.Properties().Request && !a.state.Failing
	if isRecent {
		older--
	}
	_, account := partiesOf(m.From, accountOf(m))
	o.update(account, func(c *cutOffs) { c.older += older })
	if isRecent {
		o.record(m, d.At, d.At > a.state.LastSuccess)
	}
}

// record counts a cut-off. isInARow means that the destination has accepted nothing since.
func (o *outboundCutOffs) record(m *spool.Message, at mail.Time, isInARow bool) {
	sender, account := partiesOf(m.From, accountOf(m))
	count := func(c *cutOffs) {
		c.recent++
		c.last = max(c.last, at)
	}
	if o.parties[sender].recent == 0 {
		o.update(account, count)
	}
	o.update(sender, count)
	if isInARow && o.parties[account].older == 0 { // an account with a lasting problem proves nothing about the others
		o.newAccounts[account.account] = true
	}
}

func (o *outboundCutOffs) recordDelivery(m *spool.Message) {
	if o.parties == nil {
		return
	}
	sender, account := partiesOf(m.From, accountOf(m))
	delete(o.parties, sender)
	o.update(account, func(c *cutOffs) { c.recent = 0 })
	clear(o.newAccounts)
}

// heldUntil returns when the queue is retried for a message whose sender or account is held, or 0 if neither is.
func (o *outboundCutOffs) heldUntil(a *attempt, p *postponedMessage) mail.Time {
	if o.parties == nil {
		return 0
	}
	sender, account := partiesOf(p.from, p.account)
	for _, c := range []cutOffs{o.parties[sender], o.parties[account]} {
		if c.recent >= ErrorBudget {
			return c.last.Add(a.deps.Settings.OutboundRetryMin)
		}
	}
	return 0
}

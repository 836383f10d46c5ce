package session

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// probe asks the server whether it would accept mail for an address. No message is sent: an RSET precedes
// the next MAIL. The outcome is reported even if the connection breaks, so a session sends each probe once.
func (p *pipeline) probe(to mail.Address) error {
	j := &job{to: []spool.Recipient{{Address: to}}}
	j.reset()
	err := p.resync()
	if err == nil {
		err = p.roundTrip(expectMail, j, 0, "MAIL FROM:<>")
	}
	if err == nil && j.mail.Positive() {
		err = p.roundTrip(expectRcpt, j, 0, "RCPT TO:<"+to.Wire()+">")
	}
	p.mu.Lock()
	p.tracker.needReset = true
	replies := &job{to: j.to, mail: j.mail, rcpt: slices.Clone(j.rcpt)}
	p.mu.Unlock()
	p.onProbeReply(replies)
	return err
}

// reservedRejections is how many extra rejections of the addressRation the recipient cache and logins leave for rate limits.
const reservedRejections = 2

// sentProbe describes a probe that awaits its reply.
type sentProbe struct {
	elsewhere int64 // attempt.failuresElsewhere when it began
	isExtra   bool  // its rejection would be an extra one in the addressRation
	isSuspect bool  // see unknownUsers.suspects
}

func canProbe(to mail.Address) bool { return to != "" && !to.NeedsUTF8() && !isUnsafeAddress(to) }

// nextProbe returns the address to probe over c now, or "" if there is none. last means that no more mail is waiting
// for the connection. A probe that the addressRation withholds counts as failed if the last ones have.
func (a *attempt) nextProbe(c *conn, last bool) mail.Address {
	for {
		c.probe = sentProbe{elsewhere: a.failuresElsewhere(c)}
		to := a.rejections.nextWitness(c, last)
		if to == "" && last {
			to = a.server.nextProbe(c.server())
		}
		if to == "" && last {
			to, c.probe.isSuspect = a.nextOptionalProbe(c)
		}
		if to == "" || !a.queue.IsAccount() {
			return to
		}
		c.probe.isExtra = c.probe.isSuspect || !a.addresses.isFirstProbe(a.server.acceptedAt(c.server(), to))
		switch {
		case !c.probe.isExtra:
			return to
		case a.addresses.probesFail():
			a.recordProbe(c, to, mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}})
		case a.addresses.hasExtra(0):
			return to
		default:
			a.recordProbe(c, to, mail.Reply{})
		}
	}
}

// nextOptionalProbe returns a probe that decides no bounce. A working recipient prevents a false alert. It also shows
// that the server accepts the null sender, so that the rejection of a suspect is about that address.
func (a *attempt) nextOptionalProbe(c *conn) (to mail.Address, isSuspect bool) {
	server := c.server()
	alert := a.refusals.alert()
	if alert != nil && alert.server == server && alert.result.Address != "" && alert.stage <= replyclass.Rcpt {
		witness := a.server.witness(server, alert.result.Address)
		if _, wasProbed := a.server.probeReply(probe{server, witness}); !wasProbed {
			return witness, false
		}
	}
	a.rejections.mu.Lock()
	defer a.rejections.mu.Unlock()
	u := &a.rejections.unknown
	for len(u.suspects) > 0 && u.suspects[0].server == server && a.addresses.hasExtra(reservedRejections) {
		suspect := u.suspects[0].to
		witness := a.server.witness(server, suspect)
		reply, wasProbed := a.server.probeReply(probe{server, witness})
		if !wasProbed {
			return witness, false
		}
		u.suspects = u.suspects[1:]
		last := u.answers[suspect]
		if reply.Positive() && last != nil && !last.isRepeated { // a callout can ask a third time later
			last.isRepeated = true
			return suspect, true
		}
	}
	return "", false
}

// handleProbeReply records the replies to a probe.
func (a *attempt) handleProbeReply(c *conn, j *job) {
	to, reply := j.to[0].Address, j.rcpt[0]
	a.addresses.recordProbe(reply, c.probe.isExtra)
	switch {
	case c.probe.isSuspect:
		if replyclass.IsUnknownUser(reply) {
			a.cacheRecipient(to, reply)
		}
	case c.isUntested() && !reply.Positive(): // it may concern only the connection
		a.recordProbe(c, to, mail.Reply{})
	case j.mail.Positive():
		a.recordProbe(c, to, reply)
	default:
		a.recordProbe(c, to, j.mail)
	}
}

// recordProbe records the outcome of a probe, and reports the rejections that waited for it.
func (a *attempt) recordProbe(c *conn, to mail.Address, reply mail.Reply) {
	if c.LMTP && to.IsOffice() && replyclass.IsUnknownUser(reply) {
		reply = mail.Reply{} // a mailbox server need not have a postmaster, so this proves nothing
	}
	a.server.recordProbe(probe{c.server(), to}, reply)
	isExempt := to.IsOffice() && a.server.witness(c.server(), to) != to // it may work although the users do not
	if !reply.Positive() || isExempt {
		return
	}
	a.refusals.recordAcceptedProbe()
	if a.failuresElsewhere(c) == c.probe.elsewhere { // otherwise a rejection may have followed it
		a.rejections.mu.Lock()
		a.rejections.recordUser(c, to)
		a.rejections.mu.Unlock()
		a.rejections.flush(false)
	}
}

// cachesRecipients reports whether the account has filtering enabled, which uses the recipient cache.
func (a *attempt) cachesRecipients() bool {
	routes := a.plan.routes
	return a.deps.RecipientCache != nil && routes != nil && routes.account != nil && routes.account.Filtered
}

func (a *attempt) cacheRecipient(to mail.Address, reply mail.Reply) {
	if a.cachesRecipients() {
		a.deps.RecipientCache.RecordPush(a.queue.Login(), to, reply)
	}
}

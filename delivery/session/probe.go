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

// reservedRejections is how many extra rejections of the addressRation the recipient cache leaves for retries.
const reservedRejections = 2

// sentProbe describes a probe that awaits its reply.
type sentProbe struct {
	began     int64 // see attempt.failures
	isExtra   bool  // its rejection would be an extra one in the addressRation
	isSuspect bool  // see serverState.suspects
}

func canProbe(to mail.Address) bool { return to != "" && !to.NeedsUTF8() && !isUnsafeAddress(to) }

// nextProbe returns the address to probe over c now, or "" if there is none. last means that no more mail is waiting
// for the connection. A probe that the addressRation withholds counts as failed if the last ones have.
func (a *attempt) nextProbe(c *conn, last bool) mail.Address {
	for {
		c.probe = sentProbe{began: a.failures.Load()}
		to := a.policy.serverState.nextProbe(c, last)
		if to == "" && last {
			to, c.probe.isSuspect = a.nextOptionalProbe(c)
		}
		if to == "" || !a.queue.IsAccount() {
			return to
		}
		c.probe.isExtra = c.probe.isSuspect || !a.addresses.isFirstProbe(a.policy.acceptedAt(c.server(), to))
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

// nextOwnProbe returns the probe that shows whether an untested connection works, if a rejection on it needs that.
func (a *attempt) nextOwnProbe(c *conn) mail.Address {
	hasRation := a.addresses.hasExtra(0)
	st := &a.policy.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, r := range st.pending {
		if hasRation && r.conn == c && r.needsWitnessOn(c) {
			c.probe = sentProbe{began: a.failures.Load(), isExtra: true}
			return r.witness
		}
	}
	return ""
}

// nextOptionalProbe returns a probe that decides no bounce. A working recipient prevents a false alert. It also shows
// that the server accepts the null sender, so that the rejection of a suspect is about that address.
func (a *attempt) nextOptionalProbe(c *conn) (to mail.Address, isSuspect bool) {
	alert := a.refusals.alert()
	st := &a.policy.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	if alert != nil && alert.server == c.server() && alert.result.Address != "" && alert.stage <= replyclass.Rcpt {
		witness := a.policy.witness(c.server(), alert.result.Address)
		if _, wasProbed := st.probes[probe{c.server(), witness}]; !wasProbed {
			return witness, false
		}
	}
	for len(st.suspects) > 0 && st.suspects[0].server == c.server() && a.addresses.hasExtra(reservedRejections) {
		suspect := st.suspects[0].to
		witness := a.policy.witness(c.server(), suspect)
		reply, wasProbed := st.probes[probe{c.server(), witness}]
		if !wasProbed {
			return witness, false
		}
		st.suspects = st.suspects[1:]
		if reply.Positive() {
			return suspect, true
		}
	}
	return "", false
}

// suspect queues the probe that can mark an address as unknown in the recipient cache. The rejection of a message
// cannot, because it may be about the sender. The caller must hold st.mu.
func (st *serverState) suspect(p probe) {
	if canProbe(p.to) && len(st.suspects) < maxExtraRejections && !slices.Contains(st.suspects, p) {
		st.suspects = append(st.suspects, p)
	}
}

// acceptedAt returns when a server accepted an address, if that was the last one in its domain, or else 0.
func (rp *refusalPolicy) acceptedAt(server string, to mail.Address) mail.Time {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.accepted[serverDomain{server, to.Domain()}] == to {
		return rp.now()
	}
	if history := rp.acceptance(to); history.Last == to {
		return history.LastAt
	}
	return 0
}

// handleProbeReply records the replies to a probe.
func (a *attempt) handleProbeReply(c *conn, j *job) {
	to, reply := j.to[0].Address, j.rcpt[0]
	a.addresses.recordProbe(reply, c.probe.isExtra)
	switch {
	case c.probe.isSuspect:
		if replyclass.IsUnknownUser(reply) {
			a.policy.cacheRecipient(to, reply)
		}
	case c.isUntested() && !reply.Positive(): // it may concern only the connection
		a.recordProbe(c, to, mail.Reply{})
	case j.mail.Positive():
		a.recordProbe(c, to, reply)
	default:
		a.recordProbe(c, to, j.mail)
	}
}

// recordProbe records the outcome of a probe and reports the refusals that waited for it.
func (a *attempt) recordProbe(c *conn, to mail.Address, reply mail.Reply) {
	if c.LMTP && to.IsOffice() && replyclass.IsUnknownUser(reply) {
		reply = mail.Reply{} // a mailbox server need not have a postmaster, so this proves nothing
	}
	st := &a.policy.serverState
	st.mu.Lock()
	st.recordProbe(probe{c.server(), to}, reply)
	for _, r := range st.pending {
		if r.witness == to && r.server == c.server() && r.needsWitnessOn(c) {
			r.witness = ""
		}
	}
	isExempt := to.IsOffice() && a.policy.witness(c.server(), to) != to // it may work although the users do not
	if reply.Positive() && !isExempt {
		a.policy.confirm(acceptedProbe, c, c.probe.began)
		a.refusals.recordAcceptedProbe()
	}
	st.mu.Unlock()
	a.resolvePending(false)
}

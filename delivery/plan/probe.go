package plan

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
)

// sentProbe describes a probe that awaits its reply.
type sentProbe struct {
	to        mail.Address
	elsewhere int  // the failures on other connections when it began
	isExtra   bool // its rejection would be an extra one in the ration
	isSuspect bool // see unknownUsers.suspects
}

// probeKey identifies a probe at one server.
type probeKey struct {
	server string
	to     mail.Address
}

// IsUnsafeAddress reports whether a would corrupt an SMTP command line. The spool should never contain such an address, but
// if it does, the address must not be sent.
func IsUnsafeAddress(a mail.Address) bool {
	return strings.ContainsFunc(string(a), func(r rune) bool { return r < ' ' || r == 0x7f }) || len(a) > 1000
}

func canProbe(to mail.Address) bool { return to != "" && !to.NeedsUTF8() && !IsUnsafeAddress(to) }

func postmasterOf(d mail.Domain) mail.Address { return mail.Address("postmaster@" + string(d)) }

// witness returns the recipient whose acceptance shows that a server works for the domain of a refusal. That is the last
// accepted one, or else the postmaster, whom every server must accept (RFC 5321 section 4.5.1).
func (a *Attempt) witness(o *outcome) mail.Address {
	last := a.health.accepted[serverDomain{o.server.Name, o.To.Domain()}]
	if last == "" {
		last = a.history(o.To).Last
	}
	if canProbe(last) {
		return last
	}
	return postmasterOf(o.To.Domain())
}

// sendProbe sends the next probe on c, and reports whether there was one. isLast means that no more mail is waiting.
func (a *Attempt) sendProbe(c *conn, isLast bool) bool {
	for a.pool.failures > 0 && a.sendsProbes(c) {
		p := sentProbe{to: a.nextWitness(c, isLast)}
		if p.to == "" && isLast {
			p = a.nextDiagnosis(c)
		}
		if p.to == "" {
			break
		}
		p.elsewhere = a.pool.failures - c.failures
		isRepeat := p.isSuspect || !a.isFirstProbe(c, p.to)
		p.isExtra = a.Policy.HasUsers && isRepeat
		probesFail := a.State.Refusals.Addresses.ProbesFail && !a.ration.hasAccepted
		switch {
		case p.isExtra && probesFail: // the server has accepted nobody since the last one failed, so this one would too
			a.recordProbe(c, &p, replyclass.Classified{Reply: mail.Reply{Code: 550}})
		case p.isExtra && !a.hasExtra(0):
			a.recordProbe(c, &p, replyclass.Classified{})
		default:
			c.probe = &p
			a.do(Probe{Conn: c.id, To: p.to, Timeout: a.testTimeout(c)})
			return true
		}
	}
	return false
}

// sendsProbes reports whether c is the one connection that probes its server: the oldest that is tested, if there is one.
func (a *Attempt) sendsProbes(c *conn) bool {
	isOlder := true
	return !c.IsLocal && !slices.ContainsFunc(a.pool.conns, func(o *conn) bool {
		isOlder = isOlder && o != c
		if o == c || !o.takesJobs() || o.Name != c.Name {
			return false
		}
		if o.isUntested() != c.isUntested() {
			return c.isUntested()
		}
		return isOlder || c.isRetiring
	})
}

// isFirstProbe reports whether no earlier attempt has had a probe rejected in the last day, or since the address was last
// accepted.
func (a *Attempt) isFirstProbe(c *conn, to mail.Address) bool {
	probedAt := a.State.Refusals.Addresses.ProbedAt
	if a.now.Sub(probedAt) >= rationPeriod || a.overrides(probedAt) || a.health.accepted[serverDomain{c.Name, to.Domain()}] == to {
		return true
	}
	for _, h := range a.rejections.histories { //deterministic: any match gives the same result
		if h.Last == to && h.LastAt > probedAt {
			return true
		}
	}
	return false
}

// nextDiagnosis returns a probe that decides no bounce. A working recipient prevents a false alert. It also shows that the
// server accepts the null sender, so that the rejection of a suspect is about that address.
func (a *Attempt) nextDiagnosis(c *conn) sentProbe {
	h, u := &a.health, &a.rejections
	isNew := func(to mail.Address) bool {
		_, wasProbed := h.probes[probeKey{c.Name, to}]
		return !wasProbed
	}
	if to := a.nextFaultProbe(c, isNew); to != "" {
		return sentProbe{to: to}
	}
	alert := a.streakAlert()
	if alert != nil && alert.server.Name == c.Name && alert.To != "" && alert.Stage <= replyclass.Rcpt && isNew(a.witness(alert)) {
		return sentProbe{to: a.witness(alert)}
	}
	for len(u.suspects) > 0 && u.suspects[0].server.Name == c.Name && a.hasExtra(reservedRejections) {
		suspect := u.suspects[0]
		witness := a.witness(suspect)
		if isNew(witness) {
			return sentProbe{to: witness}
		}
		u.suspects = u.suspects[1:]
		last := u.answers[suspect.To]
		if h.probes[probeKey{c.Name, witness}].Positive() && last != nil && !last.isRepeated { // a callout can ask a third time
			last.isRepeated = true
			return sentProbe{to: suspect.To, isSuspect: true}
		}
	}
	return sentProbe{}
}

func (e Probed) apply(a *Attempt) {
	c := a.pool.find(e.Conn)
	p, r, reply := c.probe, &a.ration, e.Reply
	c.probe, c.idleAt = nil, a.now
	switch {
	case reply.Stage != replyclass.Rcpt:
	case reply.Positive():
		r.hasAccepted = true
	case !reply.Permanent():
	case p.isExtra:
		a.countExtra()
	default:
		r.ProbedAt, r.ProbesFail = a.now, true
	}
	if a.health.siblings == nil {
		a.health.siblings = e.Siblings
	}
	switch {
	case p.isSuspect && reply.IsUnknownUser():
		a.cache(p.to, reply.Reply)
	case p.isSuspect:
	// A refusal may concern only an untested connection. A mailbox server need not have a postmaster.
	case c.isUntested() && !reply.Positive(), c.LMTP && p.to.IsOffice() && reply.IsUnknownUser():
		a.recordProbe(c, p, replyclass.Classified{})
	default:
		a.recordProbe(c, p, reply)
	}
}

// recordProbe records the outcome of a probe, and the rejections that waited for it.
func (a *Attempt) recordProbe(c *conn, p *sentProbe, reply replyclass.Classified) {
	h := &a.health
	if c.LMTP && p.to.IsOffice() && p.isExtra && !reply.Positive() {
		reply = replyclass.Classified{}
	}
	h.probes.put(probeKey{c.Name, p.to}, reply)
	if h.fault != nil && p.to.IsOffice() && rejectsDomain(reply) {
		h.isFaultConfirmed = true
	}
	if !reply.Positive() {
		return
	}
	h.probeAccepted = true
	// The postmaster may work although the users do not.
	if !p.to.IsOffice() || h.last == nil || a.witness(h.last).IsOffice() {
		a.disputeStreak()
	}
	if a.pool.failures-c.failures == p.elsewhere { // otherwise a rejection may have followed it
		a.recordUser(c, p.to)
		a.recordDecided()
	}
}

package session

import (
	"cmp"
	"strings"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// maxRemembered limits each map of recipients or replies that an attempt keeps.
	maxRemembered = 10_000
	// maxSiblingProbes is how many further domains are probed at a server that does not know the first one.
	maxSiblingProbes = 3
	// dataRefusalThreshold is how many messages a smarthost must refuse after DATA to raise the alert.
	dataRefusalThreshold = 3
)

// serverState finds out during an attempt whether the route's server rejects all mail, which raises the alert.
type serverState struct {
	a       *attempt
	problem *spool.DeliveryProblem // the route's alert before the attempt, or nil

	// siblingDomains returns further domains of the customer that share a domain's route; nil for a smarthost.
	siblingDomains func(mail.Domain) []mail.Domain

	mu              sync.Mutex                    // guards what follows
	acceptingServer string                        // the last server that accepted mail; see conn.server
	accepted        map[serverDomain]mail.Address // the last ordinary recipient accepted for each server and domain
	probes          map[probe]mail.Reply          // the reply is zero if it never arrived or proves nothing
	probeAccepted   bool                          // a probe, or mail for postmaster or abuse, was accepted
	unprobedDomains []mail.Domain                 // sibling domains that are still to be probed

	fault          *refusal // the last refusal that was not about the message or its recipient
	faultClass     replyclass.Class
	dataRefusals   int      // number of faults that occurred at or after DATA
	faultConfirmed bool     // the server refuses mail for every recipient
	missingUser    *refusal // see lostUsers
}

// serverDomain identifies a recipient domain at one server.
type serverDomain struct {
	server string
	domain mail.Domain
}

// probe is an RCPT command that tests a server. No message follows it.
type probe struct {
	server string
	to     mail.Address
}

func postmasterOf(d mail.Domain) mail.Address { return mail.Address("postmaster@" + string(d)) }

// probe returns the probe that shows whether the refusal applies to all mail. For a missing user that is the domain's last
// accepted recipient, and otherwise the postmaster, whom every server must accept (RFC 5321 section 4.5.1).
func (r *refusal) probe() probe {
	if last := r.history.Last; canProbe(last) {
		return probe{r.server, last}
	}
	return probe{r.server, postmasterOf(r.domain())}
}

// problemReason returns a refusal as the reason for a delivery problem.
func (a *attempt) problemReason(r *refusal, class replyclass.Class) *spool.Rejection {
	info := cmp.Or(r.connectFault, fault.OfReply(fault.Other, r.result.Reply))
	reason := &spool.Rejection{Category: uint8(class), Reply: r.result.Reply, Remote: r.server, Info: info}
	if a.queue.IsOutbound() {
		reason.Remote = a.plan.hop.Route.String()
	}
	return reason
}

// init sets what earlier attempts have stored. problem is that of the queue, or nil.
func (st *serverState) init(a *attempt, problem *spool.DeliveryProblem) {
	st.a = a
	if a.state.HasProblem && problem != nil {
		st.problem = new(*problem)
	}
}

// isProven reports whether the server has accepted mail after since and has no recorded delivery problem.
func (st *serverState) isProven(since mail.Time) bool {
	return st.a.state.LastSuccess > since && st.problem == nil
}

// isUnproven reports whether the server has yet to accept mail from this queue since the route was set. Such a
// server is sent one message at a time, and gets the data only after accepting the envelope.
func (st *serverState) isUnproven(c *conn) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.a.doubtsRejections() && st.acceptingServer != c.server() && !st.isProven(st.a.plan.successCutoff())
}

// isSuccessInconclusive reports whether this session's deliveries fail to prove that the next session's server
// works. That is the case if the mail went over ATRN or the route has since changed. It is also the case if only
// postmaster or abuse was accepted, since they exist even on a server without users.
func (st *serverState) isSuccessInconclusive() bool {
	plan := &st.a.plan
	return plan.routes != nil && (plan.isATRN() || plan.routes.isStale() || st.acceptingServer == "")
}

// recordDelivery records that a server has accepted mail for a recipient.
func (st *serverState) recordDelivery(server string, to mail.Address) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.a.provesNothing(to) {
		st.probeAccepted = true
		return
	}
	st.acceptingServer = server
	st.accepted = putBounded(st.accepted, serverDomain{server, to.Domain()}, to)
}

// recordProbe records the reply to a probe.
func (st *serverState) recordProbe(p probe, reply mail.Reply) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.probes = putBounded(st.probes, p, reply)
	st.probeAccepted = st.probeAccepted || reply.Positive()
	if st.fault != nil && p.to.IsOffice() && rejectsDomain(reply) {
		st.faultConfirmed = true
	}
}

// rejectsDomain reports whether a reply to a postmaster probe rejects the whole domain. Postfix denies
// relaying with a 4xx code.
func rejectsDomain(r mail.Reply) bool { return r.Permanent() || replyclass.IsRelayDenied(r) }

// probeReply returns the reply to a probe, and reports whether it was sent.
func (st *serverState) probeReply(p probe) (mail.Reply, bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	reply, ok := st.probes[p]
	return reply, ok
}

// witness returns the recipient whose acceptance shows that a server works for the domain of an address. That is the
// last accepted one, or else the postmaster.
func (st *serverState) witness(server string, to mail.Address) mail.Address {
	st.mu.Lock()
	last := st.accepted[serverDomain{server, to.Domain()}]
	st.mu.Unlock()
	if last == "" && st.a.queue.IsAccount() {
		last = st.a.acceptance(to).Last
	}
	if canProbe(last) {
		return last
	}
	return postmasterOf(to.Domain())
}

// usableWitness returns the witness for an unknown user if a probe for it could bounce the mail, and otherwise "".
func (st *serverState) usableWitness(r *refusal) mail.Address {
	witness := st.witness(r.server, r.result.Address)
	reply, _ := st.probeReply(probe{r.server, witness})
	if st.a.provesNothing(witness) || strings.EqualFold(string(witness), string(r.result.Address)) || reply.Permanent() {
		return ""
	}
	return witness
}

// acceptedAt returns when a server accepted an address, if that was the last one in its domain, or else 0.
func (st *serverState) acceptedAt(server string, to mail.Address) mail.Time {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.accepted[serverDomain{server, to.Domain()}] == to {
		return st.a.now()
	}
	if history := st.a.acceptance(to); history.Last == to {
		return history.LastAt
	}
	return 0
}

// recordRejection records a judged rejection if it may be a fault of the server.
func (st *serverState) recordRejection(r *refusal) {
	cause := replyclass.Classify(r.stage, r.result.Reply)
	// An LMTP server's quota or a user's filter is no fault of the server, whatever text the filter gives.
	isAboutMailbox := r.lmtp && cause.Class != replyclass.System && replyclass.IsMailboxError(r.result.Reply)
	switch {
	case r.isInconclusive, isAboutMailbox, cause.Topic.IsVolume(), cause.Class == replyclass.Message:
	case r.isAboutUser:
		st.recordMissingUser(r)
	case cause.Class >= replyclass.AuthRequired:
		st.recordFault(r, cause.Class)
	case st.isProven(st.a.plan.successCutoff()): // an unexplained rejection is then probably about the message
	case cause.Class == replyclass.Recipient:
		st.recordFault(r, replyclass.RelayDenied)
	default:
		st.recordFault(r, replyclass.AllMail)
	}
}

// recordMissingUser keeps the rejection that lostUsers examines. A former user shows more than an unknown one.
func (st *serverState) recordMissingUser(r *refusal) {
	st.mu.Lock()
	defer st.mu.Unlock()
	hasUsers := r.facts.AcceptedAt > r.record.First
	showsLess := st.missingUser != nil && st.missingUser.history.Known && !r.history.Known
	if r.stage == replyclass.Rcpt && !hasUsers && !showsLess {
		st.missingUser = new(*r) // the rejectionJudge may still change r
	}
}

// lostUsers returns the problem if the server has refused a user and the probe too, and junk mail cannot explain that.
// This problem does not delay the queue.
func (st *serverState) lostUsers() *spool.Rejection {
	a, r := st.a, st.missingUser
	if r == nil {
		return nil
	}
	p := r.probe()
	isNewRoute := a.state.LastSuccess <= a.routeChangedAt()
	isIdle := r.record.First < r.at && a.state.LastSuccess < r.record.First // nothing was delivered between two rejections
	switch {
	case r.lmtp && p.to.IsOffice() && isIdle && isNewRoute: // a mailbox server need not have a postmaster
		return a.problemReason(r, replyclass.AllMail)
	case !st.probes[p].Permanent():
	case p.to.IsOffice() && isNewRoute: // the route probably leads to the wrong host
		return a.problemReason(r, replyclass.RelayDenied)
	case !p.to.IsOffice() && r.history.Known && isIdle:
		return a.problemReason(r, replyclass.AllMail)
	}
	return nil
}

// recordFault records a refusal as a possible fault of the server. A working server is not suspected if it has
// accepted other mail while this message waited, or if the sender may be forged.
func (st *serverState) recordFault(r *refusal, class replyclass.Class) {
	m, lastSuccess := &r.job.msg, st.a.state.LastSuccess
	claimsOwnDomain := class == replyclass.AuthRequired && m.From.Domain() == r.domain()
	isExplained := m.Arrived < lastSuccess || class == replyclass.SenderAuth || claimsOwnDomain
	if isExplained && lastSuccess > st.a.routeChangedAt() {
		return
	}
	if r.stage >= replyclass.Data && m.Queue.IsAccount() { // see refusalCount.alert
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	st.fault, st.faultClass = new(*r), class
	if r.stage >= replyclass.Data {
		st.dataRefusals++
		st.faultConfirmed = st.faultConfirmed || st.dataRefusals >= dataRefusalThreshold
		return
	}
	st.faultConfirmed = st.faultConfirmed || rejectsDomain(st.probes[r.probe()])
}

// nextProbe returns the address whose probe shows whether a server that has accepted nothing rejects all mail, or "".
func (st *serverState) nextProbe(server string) mail.Address {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.acceptingServer != "" {
		return ""
	}
	if r := st.missingUser; r != nil && r.server == server {
		if _, wasProbed := st.probes[r.probe()]; !wasProbed {
			return r.probe().to
		}
	}
	r := st.fault
	if r == nil || r.stage >= replyclass.Data || r.server != server || st.probeAccepted {
		return ""
	}
	switch _, wasProbed := st.probes[r.probe()]; {
	case st.faultConfirmed && wasProbed:
		return st.nextPostmaster()
	case !st.faultConfirmed && !wasProbed:
		return r.probe().to
	}
	return ""
}

// nextPostmaster returns the postmaster of another domain of the customer, after the server has denied
// relaying for one. If the server accepts it, mail for the other domains must not wait.
func (st *serverState) nextPostmaster() mail.Address {
	if st.faultClass != replyclass.RelayDenied || st.siblingDomains == nil {
		return ""
	}
	if st.unprobedDomains == nil {
		st.unprobedDomains = append([]mail.Domain{}, st.siblingDomains(st.fault.domain())...)
	}
	if len(st.unprobedDomains) == 0 {
		return ""
	}
	d := st.unprobedDomains[0]
	st.unprobedDomains = st.unprobedDomains[1:]
	return postmasterOf(d)
}

// refusesEnvelopes reports whether the server refuses all mail before DATA. Its queue then waits like that of a server
// that is down.
func (st *serverState) refusesEnvelopes() bool {
	return st.refusesAll() && st.fault.stage < replyclass.Data
}

// refusesAll reports whether the server refuses all mail.
func (st *serverState) refusesAll() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.faultConfirmed && st.acceptingServer == "" && !st.probeAccepted
}

// problemUpdate returns the delivery problem to store, or nil if there is none to report. ok is false if the stored
// record needs no update.
func (st *serverState) problemUpdate() (reason *spool.Rejection, ok bool) {
	a := st.a
	lostUsers, alert := st.lostUsers(), a.refusals.alert()
	switch {
	case st.acceptingServer != "":
		return nil, st.problem != nil
	case st.refusesAll():
		reason = a.problemReason(st.fault, st.faultClass)
	case lostUsers != nil:
		reason = lostUsers
	case alert != nil && alert.class() >= replyclass.AuthRequired:
		reason = a.problemReason(alert, alert.class())
	case alert != nil:
		reason = a.problemReason(alert, replyclass.AllMail)
	default:
		return nil, st.problem != nil && st.probeAccepted
	}
	isCurrent := st.problem != nil && st.problem.Since >= a.plan.routeChangedAt()
	return reason, !isCurrent || !st.problem.Rejection.HasSameCause(*reason)
}

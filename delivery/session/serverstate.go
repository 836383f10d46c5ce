package session

import (
	"cmp"
	"slices"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// MaxPendingRefusals is how many refusals may wait for a probe before it is sent ahead of the remaining mail.
	MaxPendingRefusals = 100
	// maxUnconfirmed is how many may wait for evidence. The mail of earlier ones stays queued.
	maxUnconfirmed = 1000
	// maxEvidence limits the accepted recipients and the probe replies that a session remembers.
	maxEvidence = 10_000
	// maxRecentUsers covers the deliveries that the spool may not have recorded yet.
	maxRecentUsers = 1000
	// MaxTries is the number of attempts after which an unexplained refusal from a working server is final.
	MaxTries = 6
	// maxConsecutiveBounces is how many messages in a row bounce at once for their sender or content while the server
	// accepts none. Beyond that, its filter or its DNS may be broken.
	maxConsecutiveBounces = 3
	// maxSiblingProbes is how many further domains are probed at a server that does not know the first one.
	maxSiblingProbes = 3
	// dataRefusalThreshold is how many messages a smarthost must refuse after DATA to raise the alert.
	dataRefusalThreshold = 3
)

// serverState holds a session's evidence about the servers of its queue. It decides which permanent refusals bounce
// mail (doc/design/delivery.md). The rule for unknown users is in unknownuser.go.
type serverState struct {
	mu sync.Mutex // guards what follows

	// From earlier sessions.
	lastSuccess mail.Time // when mail was last delivered
	problem     *spool.DeliveryProblem
	route       *spool.RouteState

	// From this session.
	acceptingServer    string                        // the last server that accepted mail; see conn.server
	accepted           map[serverDomain]mail.Address // the last ordinary recipient accepted for each server and domain
	recentUsers        []mail.Address                // the latest accepted recipients, at most maxRecentUsers
	probes             map[probe]mail.Reply          // the reply is zero if it never arrived or proves nothing
	probeAccepted      bool                          // a probe, or mail for postmaster or abuse, was accepted
	pending            []*refusal                    // refusals that are waiting for a probe or for evidence
	rejected           map[mail.Address]*refusal     // the latest rejections at RCPT
	lastRejected       *refusal                      // the last of them
	suspects           []probe                       // addresses whose mail has bounced as for an unknown user
	version            int                           // increases with each change of accepted or probes
	consecutiveRefused int                           // messages refused for their sender or content, with none accepted
	lastRefusedID      mail.ID                       // the last message counted in consecutiveRefused

	// siblingDomains returns further domains of the customer that share a domain's route; nil for a smarthost.
	siblingDomains  func(mail.Domain) []mail.Domain
	unprobedDomains []mail.Domain // sibling domains that are still to be probed

	fault          *refusal // the last refusal that was not about the message or its recipient
	faultClass     replyclass.Class
	dataRefusals   int  // number of faults that occurred at or after DATA
	faultConfirmed bool // the server refuses mail for every recipient

	noUsers *spool.Rejection // see refusalPolicy.checkUsers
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

// refusal is a server's negative reply for one recipient.
type refusal struct {
	job            *job
	stage          replyclass.Stage
	multiRecipient bool // a reply to the message data covers other recipients too
	lmtp           bool // the server speaks LMTP
	result         spool.RecipientResult
	server         string
	host           string
	connectFault   fault.Info // zero unless it stands for a failed connection

	unknownUser bool             // see refusalPolicy.isUnknownUser
	history     spool.Acceptance // set only if unknownUser is true

	namesUnknownUser bool // the reply to RCPT says so unambiguously
	isLate           bool // see refusalPolicy.isLateRejection
	isInferred       bool // see refusalPolicy.inferRejection

	isDecided bool // result has the status that the reply and the history allow
	decidedAt int  // serverState.version at the last call of refusalPolicy.decide
	evidence
}

func (r *refusal) class() replyclass.Class {
	return replyclass.Classify(r.stage, r.result.Reply).Class
}

// rejection returns the refusal as the reason for a delivery problem.
func (r *refusal) rejection(class replyclass.Class) *spool.Rejection {
	info := cmp.Or(r.connectFault, fault.OfReply(fault.Other, r.result.Reply))
	return &spool.Rejection{Category: uint8(class), Reply: r.result.Reply, Remote: r.server, Info: info}
}

func (r *refusal) domain() mail.Domain { return r.result.Address.Domain() }

func (r *refusal) storedRecipient() spool.Recipient {
	return storedRecipient(&r.job.msg, r.result.Address)
}

// probe returns the probe that decides the refusal: for an unknown user the domain's last accepted
// recipient, otherwise the postmaster, whom every server must accept (RFC 5321 section 4.5.1).
func (r *refusal) probe() probe {
	if last := r.history.Last; canProbe(last) {
		return probe{r.server, last}
	}
	return probe{r.server, postmasterOf(r.domain())}
}

// refusedBefore reports whether the previous attempt for the recipient was refused permanently too.
func (r *refusal) refusedBefore() bool { return r.storedRecipient().LastReply.Permanent() }

// reachedMaxTries reports whether the message has had MaxTries attempts and the recipient was also refused in the
// previous one. Each batch increments the attempt count, so the limit is multiplied by the number of batches.
func (r *refusal) reachedMaxTries() bool {
	return r.job.msg.Attempts+1 >= MaxTries*max(1, r.job.batches) && r.refusedBefore()
}

// init sets what earlier attempts have stored. problem is that of the queue, or nil.
func (st *serverState) init(route *spool.RouteState, problem *spool.DeliveryProblem) {
	st.accepted, st.probes = map[serverDomain]mail.Address{}, map[probe]mail.Reply{}
	st.lastSuccess = route.LastSuccess
	st.route = route
	if route.HasProblem && problem != nil {
		st.problem = new(*problem)
	}
}

// isProven reports whether the server has accepted mail after since and has no recorded delivery problem.
func (st *serverState) isProven(since mail.Time) bool {
	return st.lastSuccess > since && st.problem == nil
}

// recordAccepted records that a server accepted mail for an ordinary recipient.
func (st *serverState) recordAccepted(server string, to mail.Address) {
	if len(st.accepted) >= maxEvidence {
		clear(st.accepted)
	}
	if len(st.recentUsers) == maxRecentUsers {
		st.recentUsers = slices.Delete(st.recentUsers, 0, maxRecentUsers/2)
	}
	st.recentUsers = append(st.recentUsers, to)
	st.version++
	st.acceptingServer, st.accepted[serverDomain{server, to.Domain()}] = server, to
}

// recordProbe records the reply to a probe.
func (st *serverState) recordProbe(p probe, reply mail.Reply) {
	if len(st.probes) >= maxEvidence {
		clear(st.probes)
	}
	st.version++
	st.probes[p] = reply
	st.probeAccepted = st.probeAccepted || reply.Positive()
	st.faultConfirmed = st.faultConfirmed || st.fault != nil && p.to.IsOffice() && rejectsDomain(reply)
}

// rejectsDomain reports whether a reply to a postmaster probe rejects the whole domain. Postfix denies
// relaying with a 4xx code.
func rejectsDomain(r mail.Reply) bool { return r.Permanent() || replyclass.IsRelayDenied(r) }

func (st *serverState) wasProbed(r *refusal) bool {
	_, ok := st.probes[r.probe()]
	return ok
}

// decide judges a permanent refusal other than an unknown user. since is when the current route was set, and
// changed is when any route of the queue last changed. expired means that the message has been retried for
// unexplainedRetryPeriod.
func (st *serverState) decide(r *refusal, since, changed mail.Time, expired bool) replyclass.Decision {
	class := replyclass.Classify(r.stage, r.result.Reply).Class
	decision := class.Decide(st.acceptingServer == r.server)
	switch {
	case class == replyclass.Message && st.acceptingServer != r.server && st.countMessageRefusal(r):
		if len(st.pending) >= MaxPendingRefusals {
			return replyclass.Defer
		}
		return replyclass.Undecided
	case decision == replyclass.Undecided:
		class, decision = st.decideUnexplained(r, class, st.isProven(since), expired)
	}
	if decision == replyclass.Defer && class != replyclass.Unknown && !r.isAboutMailbox(class) {
		st.recordFault(r, class, changed)
	}
	return decision
}

// isAboutMailbox reports whether an LMTP server refused the message for one mailbox, because of its quota or its
// owner's filter. That is no fault of the server, whatever text the filter gives.
func (r *refusal) isAboutMailbox(class replyclass.Class) bool {
	return r.lmtp && class != replyclass.System && replyclass.IsMailboxError(r.result.Reply)
}

// countMessageRefusal counts a message that was refused for its sender or content, and reports whether
// there were so many in a row that this one is deferred.
func (st *serverState) countMessageRefusal(r *refusal) bool {
	if m := &r.job.msg; m.ID != st.lastRefusedID {
		st.lastRefusedID = m.ID
		st.consecutiveRefused++
	}
	return st.consecutiveRefused > maxConsecutiveBounces && !r.reachedMaxTries()
}

// decideUnexplained judges a refusal whose reply does not show whether the server works. Before DATA
// the postmaster probe decides. After DATA no probe is possible, so only repetition does.
func (st *serverState) decideUnexplained(r *refusal, class replyclass.Class, proven, expired bool) (replyclass.Class, replyclass.Decision) {
	reply, probed := st.probes[r.probe()]
	beforeData := r.stage < replyclass.Data
	switch {
	case beforeData && reply.Positive(), proven && r.reachedMaxTries(), !beforeData && expired:
		return class, replyclass.Bounce
	case beforeData && !probed:
		return class, replyclass.Undecided
	case proven, beforeData && !reply.Permanent() && !expired:
		return replyclass.Unknown, replyclass.Defer
	case class == replyclass.Recipient:
		return replyclass.RelayDenied, replyclass.Defer
	}
	return replyclass.AllMail, replyclass.Defer
}

// recordFault records a refusal as a possible fault of the server. A working server is not suspected if it has
// accepted other mail while this message waited, or if the sender may be forged.
func (st *serverState) recordFault(r *refusal, class replyclass.Class, changed mail.Time) {
	m := &r.job.msg
	forged := class == replyclass.SenderAuth || class == replyclass.AuthRequired && m.From.Domain() == r.domain()
	if st.lastSuccess > changed && (m.Arrived < st.lastSuccess || forged) {
		return
	}
	if r.stage >= replyclass.Data && m.Queue.IsAccount() { // see refusalCount.alert
		return
	}
	st.fault, st.faultClass = r, class
	if r.stage >= replyclass.Data {
		st.dataRefusals++
		st.faultConfirmed = st.faultConfirmed || st.dataRefusals >= dataRefusalThreshold
		return
	}
	st.faultConfirmed = st.faultConfirmed || rejectsDomain(st.probes[r.probe()])
}

// nextProbe returns the address to probe over c now, or "" if there is none. last means that no
// more mail is waiting for this connection.
func (st *serverState) nextProbe(c *conn, last bool) mail.Address {
	server := c.server()
	st.mu.Lock()
	defer st.mu.Unlock()
	if !last && len(st.pending) < MaxPendingRefusals {
		return ""
	}
	for i := range st.pending {
		if r := st.pending[i]; r.server == server && !r.isDecided && !st.wasProbed(r) {
			return r.probe().to
		}
	}
	for _, r := range st.pending {
		needsWitness := r.server == server && r.needsWitnessOn(c)
		if needsWitness && !st.probes[probe{server, r.witness}].Permanent() {
			return r.witness
		}
	}
	suspect := st.fault
	if !last || suspect == nil || suspect.stage >= replyclass.Data || suspect.server != server || st.acceptingServer != "" || st.probeAccepted {
		return ""
	}
	switch probed := st.wasProbed(suspect); {
	case st.faultConfirmed && probed:
		return st.nextPostmaster()
	case !st.faultConfirmed && !probed:
		return suspect.probe().to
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

// isProblemStale reports whether the stored delivery problem predates the last route change.
func (st *serverState) isProblemStale(changed mail.Time) bool {
	return st.problem != nil && st.problem.Since < changed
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

// problemUpdate returns the delivery problem to store, or nil if the server works again. ok is false if the stored
// record needs no update. alert is the result of refusalCount.alert.
func (st *serverState) problemUpdate(changed mail.Time, alert *refusal) (rejection *spool.Rejection, ok bool) {
	switch {
	case st.refusesAll():
		rejection = st.fault.rejection(st.faultClass)
	case st.noUsers != nil && st.acceptingServer == "":
		rejection = st.noUsers
	case alert != nil && st.acceptingServer == "":
		class := alert.class()
		if class < replyclass.AuthRequired {
			class = replyclass.AllMail
		}
		rejection = alert.rejection(class)
	default:
		return nil, st.problem != nil && (st.acceptingServer != "" || st.probeAccepted)
	}
	return rejection, st.problem == nil || st.isProblemStale(changed) || !st.problem.Rejection.HasSameCause(*rejection)
}

package diagnose

import (
	"slices"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	stuckAge         = 5 * 24 * time.Hour // after this, a working server will probably never accept a deferred message
	minStuckAttempts = 6                  // excludes old mail that is greylisted when its customer returns
	maxNamedMessages = 20
)

// delayGroup holds the queued messages that wait for the same kind of reason.
type delayGroup struct {
	count int
	ids   []mail.ID // of the oldest, at most maxNamedMessages

	size      int64           // of the oldest
	recipient spool.Recipient // an affected one of the oldest
}

// add adds m if one of its recipients matches.
func (g *delayGroup) add(m *spool.Message, matches func(spool.Recipient) bool) {
	i := slices.IndexFunc(m.To, matches)
	if i < 0 {
		return
	}
	if g.count++; g.count == 1 {
		g.size, g.recipient = m.Size, m.To[i]
	}
	if g.count <= maxNamedMessages {
		g.ids = append(g.ids, m.ID)
	}
}

func (g *delayGroup) phrase() phrase {
	return phrase{quote: g.recipient.Reason(), failure: queues.FailureToWire(g.recipient.StoredFault())}
}

// cause classifies the reply for the oldest message.
func (g *delayGroup) cause() replyclass.Cause {
	return replyclass.Classify(replyclass.Stage(g.recipient.Deferral.History.Stage), g.recipient.LastReply)
}

// delayGroups holds the mail that can stay queued although its route is not failing.
type delayGroups struct {
	interrupted, stuck delayGroup

	policy delayGroup // rejected for a reason that concerns bsmtpd; this is the mail of a partial spool.DeliveryProblem
	kept   delayGroup // rejected for any other reason
}

// groupMessage adds a queued message to the groups that it belongs to.
func (e *inboundExplainer) groupMessage(m *spool.Message) {
	if queues.IsHoldActive(m.Hold, mail.At(e.now)) {
		return
	}
	e.groups.interrupted.add(m, func(r spool.Recipient) bool { return r.Deferral.Interruptions > 0 && !r.Deferral.History.AtFallback })
	e.groups.policy.add(m, func(r spool.Recipient) bool { return e.isKept(&r) && r.Deferral.Rejection.Reason == rejection.Client })
	e.groups.kept.add(m, func(r spool.Recipient) bool { return e.isKept(&r) && r.Deferral.Rejection.Reason != rejection.Client })
	if e.isStuck(m) {
		e.groups.stuck.add(m, func(spool.Recipient) bool { return true })
	}
}

// isKept reports whether the route's server has rejected a recipient. checkServer reports a server that rejects all mail.
func (e *inboundExplainer) isKept(r *spool.Recipient) bool {
	return r.Deferral.History.IsRejected && !r.Deferral.History.AtFallback && e.problem == nil
}

// isStuck reports whether working servers still defer an old message. That must hold for every recipient, because a
// bounce affects them all.
func (e *inboundExplainer) isStuck(m *spool.Message) bool {
	cutoff := mail.At(e.now).Add(-stuckAge)
	if m.Arrived > cutoff || m.Attempts < minStuckAttempts || e.problem != nil {
		return false
	}
	for i := range m.To {
		r := &m.To[i]
		isOwnReply := r.Deferral.Scope != spool.ScopeNone && !r.Deferral.History.AtFallback
		isDeferred := r.LastReply.Temporary() && !r.Deferral.History.IsRejected
		route := e.routes.State(e.routes.Lookup(r.Address, m.Arrived).ID)
		if !isOwnReply || !isDeferred || route.LastSuccess < cutoff {
			return false
		}
	}
	return true
}

// checkDelayGroups returns a warning for each group that has mail.
func (e *inboundExplainer) checkDelayGroups() (checks []wire.Check) {
	if g := &e.groups.policy; g.count > 0 {
		advice := e.remedy(g.cause().Class, g.recipient.LastReply)
		if g.cause().Topic.IsVolume() {
			advice = "the customer must raise the server's limit on the amount of mail, or exempt our source IPs from it"
		}
		checks = append(checks, e.checkRejected("policy", g, "for five days because the cause is a setting or a fault of the server", advice))
	}
	if g := &e.groups.kept; g.count > 0 {
		advice := "if the mail is wanted, the customer must fix the server"
		if replyclass.IsUnknownUser(g.recipient.LastReply) {
			advice = "if the address should exist, the customer must add it to the server"
		}
		checks = append(checks, e.checkRejected("kept", g, "because the server may be at fault", advice))
	}
	if g := &e.groups.interrupted; g.count > 0 {
		advice := "other mail is sent first; if this continues, the customer should check their line, firewall and server log"
		checks = append(checks, endpoint.NewCheck("interrupted", wire.Warn, advice,
			"the transfer of %s was interrupted; the oldest, %s (%s), was cut off %s: %s", endpoint.Plural(g.count, "message"),
			g.ids[0], mail.Size(g.size), endpoint.Plural(g.recipient.Deferral.Interruptions, "time"), g.recipient.LastReply))
	}
	if g := &e.groups.stuck; g.count > 0 {
		checks = append(checks, endpoint.NewCheck("stuck", wire.Warn, e.bounceAdvice(g),
			"the server accepts other mail, but still defers %s after five days; the oldest is for %s: %s",
			endpoint.Plural(g.count, "message"), g.recipient.Address, g.recipient.Reason()))
	}
	return checks
}

// checkRejected returns the warning for a group of rejected mail.
func (e *inboundExplainer) checkRejected(name string, g *delayGroup, why, advice string) wire.Check {
	when := "if it is rejected again after other mail is accepted"
	if at := g.recipient.EarliestBounce(); at > mail.At(e.now) {
		when = "from " + formatUTC(at)
	}
	advice += "; then send the mail at once: bsmtpd queue retry --account " + string(e.acct.Login)
	return endpoint.NewCheck(name, wire.Warn, advice, "%s rejected, but kept %s; the oldest, for %s, can bounce %s: %s",
		endpoint.Plural(g.count, "message"), why, g.recipient.Address, when, g.recipient.Reason())
}

// rejectedPhrase returns the phrase for the result of checkRejected.
func (t *translator) rejectedPhrase(g *delayGroup) phrase {
	p := g.phrase()
	p.to = string(g.recipient.Address)
	p.age = max(0, g.recipient.EarliestBounce().Sub(mail.At(t.now)))
	switch isPolicy := g == &t.groups.policy; {
	case isPolicy && g.cause().Topic.IsVolume():
		p.adviceKey = "server-volume"
	case isPolicy:
		p.adviceKey = "server-" + rejectionKey(spool.Rejection{Category: uint8(g.cause().Class), Reply: g.recipient.LastReply})
	case replyclass.IsUnknownUser(g.recipient.LastReply):
		p.key = "kept-unknown"
	}
	return p
}

// bounceText says when rejected mail can bounce.
func (t *translator) bounceText(left time.Duration) string {
	if left <= 0 {
		return t.catalog["bounce-soon"]
	}
	text, _ := t.catalog.Translate("bounce-later", "age", t.formatAge(left))
	return text
}

// bounceAdvice returns the command that bounces a group. It names the queue, because a bare ID would also select the
// copies of other customers.
func (e *inboundExplainer) bounceAdvice(g *delayGroup) string {
	var refs []string
	for _, id := range g.ids {
		refs = append(refs, string(e.queue.Name)+queues.CursorSep+id.String())
	}
	subject := "it"
	if g.count > len(refs) {
		subject = "the oldest " + endpoint.Plural(len(refs), "message")
	}
	return "this mail counts toward the quota; if it is unwanted, bounce " + subject + ": bsmtpd queue bounce " + strings.Join(refs, " ")
}

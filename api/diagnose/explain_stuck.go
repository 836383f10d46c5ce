package diagnose

import (
	"slices"
	"strings"
	"time"

	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/internal/i18n"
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

// warning returns the finding for the group, which quotes the reply for its oldest message.
func (g *delayGroup) warning(code string, args ...any) finding.Finding {
	r := &g.recipient
	f := finding.Warn(code, append(args, "count", g.count, "to", r.Address, "reply", r.Reason())...)
	return f.QuotingResult(r.Reason(), queues.FailureToWire(r.StoredFault()))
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
func (e *inboundExplainer) checkDelayGroups() (out []finding.Finding) {
	if g := &e.groups.policy; g.count > 0 {
		advice := remedy(g.cause().Class, g.recipient.LastReply)
		if g.cause().Topic.IsVolume() {
			advice = i18n.T("remedy/volume")
		}
		out = append(out, g.warning("policy", "bounce", e.describeBounce(g), "remedy", advice))
	}
	if g := &e.groups.kept; g.count > 0 {
		f := g.warning("kept", "bounce", e.describeBounce(g))
		if replyclass.IsUnknownUser(g.recipient.LastReply) {
			f = f.Case("unknown")
		}
		out = append(out, f)
	}
	if g := &e.groups.interrupted; g.count > 0 {
		times := i18n.T("times", "count", g.recipient.Deferral.Interruptions)
		out = append(out, g.warning("interrupted", "id", g.ids[0], "size", mail.Size(g.size), "times", times, "reply", g.recipient.LastReply))
	}
	if g := &e.groups.stuck; g.count > 0 {
		out = append(out, e.checkStuck(g))
	}
	return out
}

// describeBounce says when the oldest message of a group of rejected mail can bounce.
func (e *inboundExplainer) describeBounce(g *delayGroup) i18n.Text {
	if at := g.recipient.EarliestBounce(); at > mail.At(e.now) {
		return i18n.T("bounce-later", "at", formatUTC(at), "age", -e.since(at))
	}
	return i18n.T("bounce-soon")
}

// checkStuck returns the warning for stuck mail. Its advice names the queue, because a bare ID would also select the
// copies of other customers.
func (e *inboundExplainer) checkStuck(g *delayGroup) finding.Finding {
	var refs []string
	for _, id := range g.ids {
		refs = append(refs, string(e.queue.Name)+queues.CursorSep+id.String())
	}
	f := g.warning("stuck", "ids", strings.Join(refs, " "))
	if g.count > len(refs) {
		return f.Case("many", "named", messages(len(refs), false))
	}
	return f
}

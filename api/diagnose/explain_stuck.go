package diagnose

import (
	"slices"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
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
	return phrase{quote: g.recipient.LastReply.String(), failure: queues.FailureToWire(g.recipient.StoredFault())}
}

// delayGroups holds the mail that can stay queued although its route is not failing.
type delayGroups struct{ interrupted, kept, stuck delayGroup }

// groupMessage adds a queued message to the groups that it belongs to.
func (e *inboundExplainer) groupMessage(m *spool.Message) {
	if queues.IsHoldActive(m.Hold, mail.At(e.now)) {
		return
	}
	e.groups.interrupted.add(m, func(r spool.Recipient) bool { return r.Deferral.Interruptions > 0 && !r.Deferral.History.AtFallback })
	e.groups.kept.add(m, func(r spool.Recipient) bool {
		return r.Deferral.History.NeedsEvidence && !r.Deferral.History.AtFallback
	})
	if e.isStuck(m) {
		e.groups.stuck.add(m, func(spool.Recipient) bool { return true })
	}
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
	if g := &e.groups.kept; g.count > 0 {
		advice := "retries become less frequent; once the server works, send the mail now: bsmtpd queue retry --account " + string(e.acct.Login)
		checks = append(checks, endpoint.NewCheck("kept", wire.Warn, advice,
			"%s rejected, but kept because the server may be at fault: %s", endpoint.Plural(g.count, "message"), g.recipient.LastReply))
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
			endpoint.Plural(g.count, "message"), g.recipient.Address, g.recipient.LastReply))
	}
	return checks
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

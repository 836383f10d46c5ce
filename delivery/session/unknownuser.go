package session

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file holds the rule for "no such user" from a customer's server (doc/design/delivery.md). The rule depends
// only on the replicated state and on the current session, so a restart or a new leader does not change it.

// The grace periods, counted from a recipient's first refusal on the current route.
const (
	// MissingUserGrace applies to a formerly accepted recipient while the server accepts others in the domain.
	MissingUserGrace = 24 * time.Hour
	// EmptyDomainGrace applies while the server accepts no other ordinary recipient in the domain.
	EmptyDomainGrace = 5 * 24 * time.Hour
)

// grace returns how long "no such user" is treated as temporary, and the reason for the operator.
func grace(acceptsOthers, acceptedBefore bool) (time.Duration, string) {
	switch {
	case !acceptsOthers:
		return EmptyDomainGrace, "the server has not accepted any other user in this domain since the first rejection"
	case acceptedBefore:
		return MissingUserGrace, "the server previously accepted this address"
	}
	return 0, ""
}

// isUnknownUser reports whether a customer's server refuses the recipient as such. A full or disabled
// mailbox does not count, because the server evidently has that user.
func (rp *refusalPolicy) isUnknownUser(stage replyclass.Stage, reply mail.Reply) bool {
	if rp.plan.routes == nil || !reply.Permanent() || replyclass.IsMailboxError(reply) {
		return false
	}
	if stage >= replyclass.Data {
		return replyclass.IsPerRecipient(reply)
	}
	about, _ := replyclass.Rejection{Stage: stage, Reply: reply}.Classify()
	return about == replyclass.Recipient
}

// hasUnknownUser reports whether any result of an answered job is an unknown user.
func (rp *refusalPolicy) hasUnknownUser(j *job, to []spool.RecipientResult) bool {
	for i := range to {
		if to[i].Status == spool.Failed && rp.isUnknownUser(j.stage(i), to[i].Reply) {
			return true
		}
	}
	return false
}

// acceptance reads a recipient's delivery history. If that fails, it assumes the history that defers longest.
func (rp *refusalPolicy) acceptance(to mail.Address) spool.Acceptance {
	a, err := rp.rows.Acceptance(rp.queue, to, rp.now())
	if err != nil {
		return spool.Acceptance{Known: true}
	}
	return a
}

// decideUnknownUser applies the rule. final means that no further probe can be sent. The server state is locked.
func (rp *refusalPolicy) decideUnknownUser(r *refusal, final bool) replyclass.Decision {
	k, now := &rp.serverState, rp.now()
	since := r.stored().UnknownSince
	first := since == 0 || since < rp.plan.changed()
	if first {
		since = now
	}
	other := func(a mail.Address) bool {
		return a != "" && !a.IsOffice() && !strings.EqualFold(string(a), string(r.to.Address))
	}
	inSession, p := k.accepted[serverDomain{r.server, r.domain()}], r.probe()
	canProbe := r.stage == replyclass.Rcpt // a server that checks recipients after DATA accepts every probe
	acceptsOthers := other(inSession) ||
		!first && other(r.history.Last) && r.history.LastAt >= since ||
		canProbe && other(p.to) && k.probes[p].Positive()

	period, reason := grace(acceptsOthers, r.history.Known)
	until := since.Add(period)
	switch {
	case rp.forAnother(r):
	case now >= until:
		return replyclass.Bounce
	case !acceptsOthers && canProbe && !final && !k.probed(r):
		return replyclass.Undecided
	default:
		if !acceptsOthers && canProbe {
			rp.checkUsers(r, !first && k.success < since)
		}
		r.to.Reply.Text = withDeadline(r.to.Reply.Text, reason, until)
	}
	r.to.StartsGrace = first
	return replyclass.Defer
}

// awaitsUsers reports whether a recipient is within emptyDomainGrace, and the server has accepted no
// user of the domain since the first refusal.
func (rp *refusalPolicy) awaitsUsers(r *spool.Recipient) bool {
	if rp.plan.routes == nil {
		return false
	}
	k := &rp.serverState
	k.mu.Lock()
	success := k.success
	k.mu.Unlock()
	rp.plan.routes.recall(success) // so that rp.changed ignores changes to the quota or the contact
	since := r.UnknownSince
	return since != 0 && since >= rp.plan.changed() && rp.now() < since.Add(EmptyDomainGrace) && rp.acceptance(r.Address).LastAt < since
}

// checkUsers reports a server to the operator if it has refused the probe too, and junk mail cannot
// explain that. idle means that nothing was delivered since an earlier refusal of this recipient.
// The report does not delay the queue.
func (rp *refusalPolicy) checkUsers(r *refusal, idle bool) {
	k, p := &rp.serverState, r.probe()
	found := spool.Rejection{Reply: r.to.Reply, Remote: r.server}
	switch {
	case !k.probes[p].Permanent():
		return
	case p.to.IsOffice() && k.success <= rp.plan.changed(): // the route probably leads to the wrong host
		found.Category = uint8(replyclass.RelayDenied)
	case !p.to.IsOffice() && r.history.Known && idle: // the server has lost its users
		found.Category = uint8(replyclass.AllMail)
	default:
		return
	}
	k.noUsers = &found
}

// withDeadline appends the reason for a deferral and its end to a reply text. The text is stored with
// the recipient, so every view of the queue shows them.
func withDeadline(text, reason string, until mail.Time) string {
	note := fmt.Sprintf(" (deferred until %s: %s)", until.Std().UTC().Format("2006-01-02 15:04 UTC"), reason)
	if most := spool.MaxReplyTextBytes - len(note) - len(lateWords(MaxShared)); len(text) > most {
		text = strings.ToValidUTF8(text[:most], "")
	}
	return text + note
}

// allUnknown reports whether the last attempt found every recipient of a message unknown.
func allUnknown(m *spool.Message) bool {
	return !slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return r.UnknownSince == 0 || !r.LastReply.Permanent() })
}

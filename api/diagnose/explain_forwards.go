package diagnose

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// forwardLookback is the period in which the results of forwarded mail are checked.
const forwardLookback = 7 * 24 * time.Hour

// failedForward describes a forward whose destination rejects the mail.
type failedForward struct {
	from, to   mail.Address
	keepCopy   bool // the customer also receives a copy
	bounces    int
	lastBounce mail.Time
	replyText  string // the remote server's reply for the last bounce
}

// checkForwards reports a forward whose mail bounces. No other check would detect this: the customer misses the
// mail even though their own server works. ok is false if the account has no forwards.
func (e *inboundExplainer) checkForwards() (c wire.Check, ok bool) {
	var forwards []relay.Forward
	var err error // ignored; the forward list reports corrupt records
	for f := range e.h.Node.Relay().Forwards(e.acct.Login, &err) {
		forwards = append(forwards, f)
	}
	if len(forwards) == 0 {
		return c, false
	}
	var partial bool
	switch e.failedForward, partial = e.findFailedForward(forwards); {
	case e.failedForward == nil && partial:
		return endpoint.NewCheck("forwards", wire.Skipped, "", "no bounce was found, but not all recent messages could be checked; "+
			"to list bounces: bsmtpd history search --account %s --state bounced", e.acct.Login), true
	case e.failedForward == nil:
		return endpoint.NewCheck("forwards", wire.OK, "", "no forwarded mail has bounced recently"), true
	}
	failure, v := e.failedForward, wire.Bad
	if failure.keepCopy {
		v = wire.Warn
	}
	return endpoint.NewCheck("forwards", v, fmt.Sprintf("correct the destination: bsmtpd forward add %s --to ADDRESS; or deliver to the customer instead: bsmtpd forward remove %[1]s", failure.from),
		"mail for %s is forwarded to %s, where %s bounced, most recently %s: %s", failure.from, failure.to, countMessages(failure.bounces, partial), e.formatAgo(failure.lastBounce), failure.replyText), true
}

// checkMailboxForwards lists the forwards of the user mailbox that the request names. ok is false if there are none.
func (e *inboundExplainer) checkMailboxForwards() (c wire.Check, ok bool) {
	login := e.acct.Login
	if e.rcptMailbox != nil {
		login = e.rcptMailbox.Login
	}
	text := endpoint.DescribeForwards(e.caller, e.h.Node.Directory(), login)
	return endpoint.NewCheck("mailbox-forwards", wire.OK, "", "%s", text), text != ""
}

// findFailedForward returns the forward destination with the most recent bounce and no delivery since, or nil if
// there is none. partial is true if older messages were not checked.
func (e *inboundExplainer) findFailedForward(forwards []relay.Forward) (latest *failedForward, partial bool) {
	const accepted = ^uint8(1<<history.Reject | 1<<history.Defer)
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, Verdicts: accepted, Since: mail.At(e.now).Add(-forwardLookback)}
	failures, lastDelivered := map[mail.Address]*failedForward{}, map[mail.Address]mail.Time{}
	for entry := range e.scanHistory(q, maxHistoryScan, &partial) {
		for _, event := range entry.Events {
			for _, to := range event.To {
				switch event.Kind {
				case history.Delivered:
					lastDelivered[to] = max(lastDelivered[to], event.At)
				case history.Bounced:
					f, from := findForward(forwards, entry.Events, to)
					if f == nil {
						continue
					}
					failure := failures[to]
					if failure == nil {
						failure = &failedForward{from: from, to: to, keepCopy: f.KeepCopy}
						failures[to] = failure
					}
					if failure.bounces++; event.At > failure.lastBounce {
						failure.lastBounce, failure.replyText = event.At, event.Text
					}
				}
			}
		}
	}
	for to, failure := range failures { // ties are broken arbitrarily
		if failure.lastBounce > lastDelivered[to] && (latest == nil || failure.lastBounce > latest.lastBounce) {
			latest = failure
		}
	}
	return latest, partial
}

// findForward returns the existing forward through which a message reached the destination to, and the original
// recipient. events is the message's history. It returns nil if there is no such forward.
func findForward(forwards []relay.Forward, events []history.Event, to mail.Address) (*relay.Forward, mail.Address) {
	for _, event := range events {
		if event.Kind != history.Forwarded && event.Kind != history.Copied {
			continue
		}
		for _, from := range event.To {
			for i := range forwards {
				if f := &forwards[i]; (f.From == from || f.From == mail.Address("@"+string(from.Domain())) || f.From == "") && slices.Contains(f.Targets(from), to) {
					return f, from
				}
			}
		}
	}
	return nil, ""
}

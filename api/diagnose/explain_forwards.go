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

// Bounds of the look at what became of forwarded mail.
const (
	forwardLookback   = 7 * 24 * time.Hour
	maxForwardHistory = 500 // messages that are looked at
	maxForwards       = 100 // forwards that are asked about
)

// failedForward is a place to which a customer's mail is forwarded, and which does not take it.
type failedForward struct {
	from, to   mail.Address
	keepCopy   bool // he gets that mail, too
	bounces    int
	lastBounce mail.Time
	replyText  string // the other server's
}

// checkForwards tells of one whose mail comes back; ok false: he has none. That is lost to him, and his own server is
// well: nothing else here would tell.
func (e *inboundExplainer) checkForwards() (c wire.Check, ok bool) {
	var forwards []relay.Forward
	var err error // of a damaged one the list of forwards tells
	for f := range e.h.Node.Relay().Forwards(e.acct.Login, &err) {
		if forwards = append(forwards, f); len(forwards) == maxForwards {
			break
		}
	}
	if len(forwards) == 0 {
		return c, false
	}
	if e.failedForward = e.findFailedForward(forwards); e.failedForward == nil {
		return endpoint.NewCheck("forwards", wire.OK, "", "no forwarded mail has bounced recently"), true
	}
	failure, v := e.failedForward, wire.Bad
	if failure.keepCopy {
		v = wire.Warn
	}
	return endpoint.NewCheck("forwards", v, fmt.Sprintf("correct the destination: bsmtpd forward add %s --to ADDRESS; or deliver to the customer instead: bsmtpd forward remove %[1]s", failure.from),
		"mail for %s is forwarded to %s, where %s bounced, most recently %s: %s", failure.from, failure.to, endpoint.Plural(failure.bounces, "message"), e.formatAgo(failure.lastBounce), failure.replyText), true
}

// findFailedForward looks for the place that has refused mail last, and taken none since.
func (e *inboundExplainer) findFailedForward(forwards []relay.Forward) *failedForward {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, Since: mail.At(e.now).Add(-forwardLookback)}
	page, err := e.h.Node.History().Search(q, history.Cursor{}, maxForwardHistory)
	if err != nil {
		return nil // a hint; the history itself tells of its damage
	}
	failures, lastDelivered := map[mail.Address]*failedForward{}, map[mail.Address]mail.Time{}
	for _, entry := range page.Entries {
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
	var latest *failedForward
	for to, failure := range failures { // of two at one moment either will do
		if failure.lastBounce > lastDelivered[to] && (latest == nil || failure.lastBounce > latest.lastBounce) {
			latest = failure
		}
	}
	return latest
}

// findForward is the forward that is still there by which a message went to a place, and the address that it was for.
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

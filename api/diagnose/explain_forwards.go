package diagnose

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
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
	replyClass wire.Failure

	isUsers   bool // it is a user's own forward
	isPrivate bool // the caller may see neither the destination nor its mail
}

// checkForwards reports a forward whose mail bounces. No other check would detect this: the customer misses the
// mail even though their own server works. ok is false if there are no forwards.
func (e *inboundExplainer) checkForwards() (c wire.Check, ok bool) {
	holders := []*directory.Account{e.acct}
	if e.rcptMailbox != nil && !e.acct.IsMailbox() {
		holders = []*directory.Account{e.rcptMailbox.Account, e.acct}
	}
	var partial bool
	for _, holder := range holders {
		forwards, _ := endpoint.ForwardsOf(e.h.Node.Directory(), holder) // the forward list reports errors
		if len(forwards) == 0 || e.failedForward != nil {
			continue
		}
		ok = true
		failure, isPartial := e.findFailedForward(holder, forwards)
		e.failedForward = failure
		partial = partial || isPartial
	}
	switch {
	case !ok:
		return c, false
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
	if failure.isPrivate {
		return endpoint.NewCheck("forwards", v, "the user and the account's owner can see the details in the history",
			"forwarded mail of %s has bounced", failure.from), true
	}
	name := string(failure.from)
	if failure.isUsers {
		name += " --kind user"
	}
	advice := fmt.Sprintf("correct the destination: bsmtpd forward add %s --to ADDRESS; "+
		"or deliver to the customer instead: bsmtpd forward remove %[1]s", name)
	return endpoint.NewCheck("forwards", v, advice,
		"mail for %s is forwarded to %s, where %s bounced, most recently %s: %s", failure.from, failure.to, countMessages(failure.bounces, partial), e.formatAgo(failure.lastBounce), failure.replyText), true
}

// phrase returns the customer-facing phrase for the failure.
func (f *failedForward) phrase() phrase {
	if f.isPrivate {
		return phrase{key: "forwards-private", from: string(f.from)}
	}
	p := phrase{count: f.bounces, quote: f.replyText, failure: f.replyClass, from: string(f.from), to: string(f.to)}
	if f.isUsers {
		p.adviceKey = "forwards-user"
	}
	return p
}

// findPausedForward returns the address of the account's first paused forward, or "" if there is none.
func (e *inboundExplainer) findPausedForward() mail.Address {
	forwards, _ := endpoint.ForwardsOf(e.h.Node.Directory(), e.acct)
	for _, f := range forwards {
		if endpoint.PausedMailbox(e.h.Node, &f) != "" {
			from, _ := endpoint.ForwardName(e.h.Node.Directory(), &f)
			return from
		}
	}
	return ""
}

// checkMailboxForwards lists the forwards of the user mailbox that the request names. ok is false if there are none.
func (e *inboundExplainer) checkMailboxForwards() (c wire.Check, ok bool) {
	login := e.acct.Login
	if e.rcptMailbox != nil {
		login = e.rcptMailbox.Login
	}
	text := endpoint.DescribeForwards(e.caller, e.h.Node, login).In("en")
	return endpoint.NewCheck("mailbox-forwards", wire.OK, "", "%s", text), text != ""
}

// findFailedForward returns the forward destination with the most recent bounce and no delivery since, or nil if
// there is none. partial is true if older messages were not checked.
func (e *inboundExplainer) findFailedForward(holder *directory.Account, forwards []relay.Forward) (latest *failedForward, partial bool) {
	const accepted = ^uint8(1<<history.Reject | 1<<history.Defer)
	q := &history.Query{Login: holder.Login, Direction: history.Inbound, Verdicts: accepted, Since: mail.At(e.now).Add(-forwardLookback)}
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
						failure = e.newFailedForward(holder, f, from, to)
						failures[to] = failure
					}
					if failure.bounces++; event.At > failure.lastBounce {
						failure.lastBounce = event.At
						failure.replyText = endpoint.ReasonForCustomer(event.By, event.Fault.Display(event.Text))
						failure.replyClass = queues.FailureToWire(event.Fault)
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

// newFailedForward describes the forward f of holder, through which mail for from has bounced at to.
func (e *inboundExplainer) newFailedForward(holder *directory.Account, f *relay.Forward, from, to mail.Address) *failedForward {
	failure := &failedForward{from: from, to: to, keepCopy: f.KeepCopy}
	if holder.IsMailbox() {
		failure.from, _ = endpoint.ForwardName(e.h.Node.Directory(), f) // a tag in from could identify the sender
		failure.isUsers = f.From == ""
		failure.isPrivate = e.caller.Partner != ""
	}
	return failure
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

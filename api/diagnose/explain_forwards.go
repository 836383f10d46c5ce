package diagnose

import (
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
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
// mail even though their own server works.
func (e *inboundExplainer) checkForwards() []finding.Finding {
	holders := []*directory.Account{e.acct}
	if e.rcptMailbox != nil && !e.acct.IsMailbox() {
		holders = []*directory.Account{e.rcptMailbox.Account, e.acct}
	}
	var hasForwards, partial bool
	for _, holder := range holders {
		forwards, _ := endpoint.ForwardsOf(e.h.Node.Directory(), holder) // the forward list reports errors
		if len(forwards) == 0 {
			continue
		}
		failure, isPartial := e.findFailedForward(holder, forwards)
		hasForwards = true
		partial = partial || isPartial
		if failure != nil {
			return only(failure.finding(e.since(failure.lastBounce), partial))
		}
	}
	switch {
	case !hasForwards:
		return nil
	case partial:
		return only(finding.Skipped("forwards/unchecked"))
	}
	return only(finding.OK("forwards/ok"))
}

// phrase returns the customer-facing phrase for the failure.
func (f *failedForward) finding(age time.Duration, partial bool) finding.Finding {
	verdict, code := wire.Bad, "forwards/failed"
	if f.keepCopy {
		verdict, code = wire.Warn, "forwards/failed/copy"
	}
	if f.isPrivate {
		return finding.New(verdict, "forwards/private", "from", f.from)
	}
	out := finding.New(verdict, code, "from", f.from, "to", f.to, "total", messages(f.bounces, partial), "age", age, "reply", f.replyText)
	if f.isUsers {
		out = out.Case("user", "kind", "user")
	}
	return out.QuotingResult(f.replyText, f.replyClass)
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

// checkMailboxForwards lists the forwards of the user mailbox that the request names, if it has any.
func (e *inboundExplainer) checkMailboxForwards() []finding.Finding {
	login := e.acct.Login
	if e.rcptMailbox != nil {
		login = e.rcptMailbox.Login
	}
	forwards := endpoint.DescribeForwards(e.caller, e.h.Node, login)
	if len(forwards) == 0 {
		return nil
	}
	f := finding.OK("mailbox-forwards", "text", forwards.In("en"))
	f.Quote = forwards.In
	return only(f)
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

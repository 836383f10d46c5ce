package scenario

import (
	"fmt"
	"slices"
	"time"
)

// Run is what a sender has done with a scenario. Times count from the server's creation.
type Run struct {
	*Scenario
	Log     Log
	Conns   []Connection
	End     time.Duration
	Logins  []time.Duration // those that were not debounced, or the ATRN requests
	Bounces []Bounce
	Marks   []Mark
	Queued  map[Copy]bool // at End
}

// Connection is a connection that the server has received.
type Connection struct {
	Time      time.Duration
	Beside    int  // other connections that were open
	IsExcess  bool // it exceeded Scenario.Connections
	IsRefused bool // it was excess, and reached the step at which the server refuses such a connection
}

// Bounce is a copy that was returned to its sender.
type Bounce struct {
	Copy
	Time time.Duration
}

// Mark is a user that was recorded as unknown in the recipient cache.
type Mark struct {
	User string
	Time time.Duration
}

// Rule names a requirement that Run.Check enforces.
type Rule string

// The rules. The numbered bounds are those of doc/design/delivery.md.
const (
	OneOutcome      Rule = "one outcome"
	InOrder         Rule = "order"
	Progress        Rule = "progress"
	FastRetry       Rule = "fast retry"
	FewConnections  Rule = "connections"
	KeepsCeiling    Rule = "connection ceiling"
	NoBan           Rule = "ban"
	GoodMailPasses  Rule = "bound 1, wait"
	FailedGoesLast  Rule = "bound 1, turns"
	ThrottleSlows   Rule = "bound 1, throttle"
	FewTransfers    Rule = "bound 2, transfers"
	NewMailAlone    Rule = "bound 2, new mail"
	DelayDoubles    Rule = "bound 2, backoff"
	FewBadAddresses Rule = "bound 2, addresses"
	RegularRetry    Rule = "bound 2, retry"
	NoWrongBounce   Rule = "bound 3, wrong bounce"
	PromptBounce    Rule = "bound 3, missing bounce"
	OnlyProbesMark  Rule = "bound 4, cache"
)

// exemptions lists the rules that do not hold for a kind of route.
var exemptions = map[Route][]Rule{
	ATRN:      {ThrottleSlows}, // a pause would cost the only connection
	Fallback:  {PromptBounce},
	Smarthost: outboundExemptions,
	MX:        outboundExemptions,
}

// Outbound mail has neither the pauses nor the limits that protect customers' lines and servers.
var outboundExemptions = []Rule{ThrottleSlows, FewTransfers, NewMailAlone, DelayDoubles, FewBadAddresses, NoBan}

// Violation is a breach of a rule.
type Violation struct {
	Rule  Rule
	Event Event // the event that breaks the rule, or the refusal after which the sender waited too long
	Text  string
}

func (v Violation) String() string { return fmt.Sprintf("%s: %s", v.Rule, v.Text) }

// judge collects the violations of a run.
type judge struct {
	*Run
	violations []Violation
}

func (j *judge) report(rule Rule, e Event, format string, args ...any) {
	if !slices.Contains(exemptions[j.Route], rule) {
		j.violations = append(j.violations, Violation{rule, e, fmt.Sprintf(format, args...)})
	}
}

// Check returns all violations. The server's clock must have been Running.
func (r *Run) Check() []Violation {
	j := &judge{Run: r}
	for m, c := range r.Copies {
		j.checkOutcome(c)
		j.checkPromptBounce(m, c)
		j.checkDueBounce(m, c)
		j.checkWait(m, c)
		j.checkProgress(m, c)
		j.checkBackoff(c)
	}
	for _, b := range r.Bounces {
		j.checkBounce(b)
	}
	j.checkOrder()
	j.checkConnections()
	j.checkThrottle()
	j.checkTransfers()
	j.checkAddressRefusals()
	j.checkMarks()
	return j.violations
}

// bounceTime returns when c bounced, or End.
func (r *Run) bounceTime(c Copy) time.Duration {
	if i := slices.IndexFunc(r.Bounces, func(b Bounce) bool { return b.Copy == c }); i >= 0 {
		return r.Bounces[i].Time
	}
	return r.End
}

// lastLogin returns the time of the last login up to t that was not debounced.
func (r *Run) lastLogin(t time.Duration) (last time.Duration) {
	for _, login := range r.Logins {
		if login <= t {
			last = login
		}
	}
	return last
}

// untried returns the messages that arrived before time t, and have neither an event nor a shared answer in log.
func (r *Run) untried(log Log, t time.Duration) (messages []Message) {
	tried := map[string]bool{}
	for _, e := range log {
		tried[e.ID] = true
	}
	for _, m := range r.Backlog {
		hasArrived := m.Arrival == 0 || m.Arrival < t
		if hasArrived && !tried[m.ID] && !r.hasShared(log, m, Copy{m.ID, m.Users[0]}) {
			messages = append(messages, m)
		}
	}
	return messages
}

// Figures returns the line that test/scripts/backlogs.sh adds up. Mail is counted per recipient, and waits in seconds.
// Good mail that was not delivered has waited until End. No mail is good at a server that can reject any message,
// because a sender could shorten the wait by bouncing it. Nor is it at one that bans for connections, which is chance.
func (r *Run) Figures() string {
	var delivered, duplicates, good int
	var wait time.Duration
	rejectsAny := r.Breakdown.isRejection() || r.Relapse.isRejection() || r.ClientRate.isRejection() || r.ConnBytes.isRejection()
	for m, c := range r.Copies {
		end := r.End
		if i := r.Log.Delivery(c); i >= 0 {
			delivered++
			end = r.Log[i].Time
			for _, e := range r.Log[i+1:] {
				if e.Delivered && e.Concerns(c) {
					duplicates++
				}
			}
		}
		if r.IsGood(m) && !rejectsAny && r.BanConnections == 0 {
			good++
			wait += end - m.Arrival
		}
	}
	return fmt.Sprintf("figures: delivered=%d duplicates=%d good=%d wait=%.1f %s %s",
		delivered, duplicates, good, wait.Seconds(), r.bounceFigures(), r.byteFigures())
}

// bounceFigures counts deliverable mail that bounced as excused if the rule allows that, and otherwise as wrong. Mail
// that an MX host has rejected is not deliverable.
func (r *Run) bounceFigures() string {
	var wrong, excused int
	for _, b := range r.Bounces {
		switch {
		case !r.message(b.ID).IsDeliverable(b.User):
		case !r.isJustified(b):
			wrong++
		case r.Route != MX:
			excused++
		}
	}
	return fmt.Sprintf("bounced=%d wrong=%d excused=%d", len(r.Bounces), wrong, excused)
}

// byteFigures counts the second transfer of mail that rightly bounced both as sent and as confirming.
func (r *Run) byteFigures() string {
	var sent, useful, confirming int
	size := map[string]int{}
	transfers := map[string]int{}
	counted := map[string]bool{}
	for _, e := range r.Log {
		sent += e.Bytes
		size[e.ID] = max(size[e.ID], e.Bytes)
		if e.Delivered && !counted[e.ID] {
			counted[e.ID] = true
			useful += size[e.ID]
		}
		if e.At != Body {
			continue
		}
		transfers[e.ID]++
		isRightBounce := func(b Bounce) bool { return b.ID == e.ID && r.message(b.ID).MayBounce(b.User) }
		if transfers[e.ID] == 2 && slices.ContainsFunc(r.Bounces, isRightBounce) {
			confirming += e.Bytes
		}
	}
	return fmt.Sprintf("sent=%d confirming=%d useful=%d", sent, confirming, useful)
}

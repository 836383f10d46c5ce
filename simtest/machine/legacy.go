package machine

import (
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// legacyCommand returns the payload with which a member at protocol version 22 stores m.
func legacyCommand(m intake.Message) any {
	traced := machine.EnqueueTraced{Headers: m.History.Headers, Received: m.Mail.Received, AllOrNone: m.Mail.AllOrNone}
	m.History.Headers, m.Mail.Received, m.Mail.AllOrNone = history.Headers{}, spool.Received{}, false
	m.History.Fingerprint = nil
	m.History.Decisions = slices.Clone(m.History.Decisions)
	for i := range m.History.Decisions {
		m.History.Decisions[i].HasFingerprint = false
	}
	relayed := machine.EnqueueRelayed{Message: m.Mail, History: m.History, Submission: m.Submission}
	traced.Message = machine.EnqueueMirrored{Relayed: relayed, Pickup: m.Pickup, Copies: m.MirrorCopies}
	switch {
	case m.Source == intake.Notice:
		return m.Mail.Enqueue
	case m.Source == intake.Report:
		return relayed
	case m.Source == intake.Rerouted && len(m.Mail.Copies) == 0: // a forwarded one is stored like new mail
		return withRules(m.Mail.Enqueue, m.Rules)
	case m.Source == intake.Mirror:
		return withRules(machine.Resend{Mark: *m.Resent, Message: m.Mail}, m.Rules)
	case m.Source == intake.Recovered:
		return withRules(machine.Requeue{Message: machine.EnqueueFiltered{Message: m.Mail, History: m.History}, Hold: m.Hold}, m.Rules)
	case m.Forwarded != nil:
		return withRules(machine.EnqueueForwarded{Receipt: *m.Forwarded, Message: traced}, m.Rules)
	}
	sizes := make([]int, len(m.MirrorCopies))
	copy(sizes, m.AttachedSizes)
	return withRules(machine.EnqueueWithCopies{Message: traced, Sizes: sizes}, m.Rules)
}

func withRules[C any](c C, rules rulebook.Screening) machine.Screened[C] {
	return machine.Screened[C]{Command: c, Rules: rules}
}

// legacyRoutes returns the Finish.Routes of protocol version 23, for a session that began with s and made the attempts.
func legacyRoutes(s spool.Split, attempts []spool.Attempt) (routes []spool.RouteState) {
	for _, r := range s.Routes {
		routes = append(routes, spool.RouteState{ID: r.ID, Failing: r.Failing, HasProblem: r.HasProblem, LastSuccess: r.LastSuccess})
	}
	for _, a := range attempts {
		isUntried := a.Outcome.IsInconclusive() && a.Unfinished
		stillFailing := s.Route(a.Route).Failing && isUntried
		routes = slices.DeleteFunc(routes, func(r spool.RouteState) bool { return r.ID == a.Route })
		routes = append(routes, spool.RouteState{ID: a.Route, Failing: a.Outcome.IsFailure() || stillFailing, HasProblem: a.HasProblem, LastSuccess: a.LastSuccess})
	}
	return routes
}

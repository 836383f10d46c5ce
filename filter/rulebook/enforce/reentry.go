package enforce

import (
	"bytes"

	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Mail that was accepted earlier can enter a queue again: from the trash, a quarantine or a mirror. Rules hold or
// suspend it like new mail. They do not refuse or limit it, because no sender is there to retry.

// ScreenAccepted matches accepted mail that is about to be queued as a new message. header is the beginning of the
// message data. In the result, Match.Targets indexes the message's targets.
func (e *Enforcer) ScreenAccepted(cmd spool.EnqueueFiltered, arrival history.Arrival, header []byte) (rulebook.Screening, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return rulebook.Screening{}, err
	}
	msg := rulebook.Mail{FromAccount: arrival.Submitter, From: cmd.Enqueue.Envelope.From, Client: arrival.Client, Helo: arrival.Helo}
	if rs.NeedsSubject {
		msg.Subject = readSubject(bytes.NewReader(header))
	}
	return e.screen(rs, msg, cmd, arrival, false), nil
}

// ScreenStored matches n stored messages that are about to enter a queue under their own IDs. load returns message
// i with the queue and the recipients that it will have, or nil if rules do not apply to it. It is called only if
// there are rules. In the result, Match.Targets indexes the messages.
func (e *Enforcer) ScreenStored(n int, load func(i int) (*spool.Message, error)) (rulebook.Screening, error) {
	rs, err := e.ruleSet()
	if err != nil {
		return rulebook.Screening{}, err
	}
	s, now := rulebook.Screening{LastID: rs.LastID}, e.Cluster.Now()
	targets := make([][]int, len(rs.Rules))
	for i := 0; i < n && len(rs.Rules) > 0; i++ {
		m, err := load(i)
		if err != nil {
			return s, err
		}
		for k, r := range rs.Rules {
			if m == nil || !r.Spec.Action.HoldsMail() || !r.IsActive(now) || !r.AppliesToQueue(m.Queue) {
				continue
			}
			if matches, err := e.matchesQueued(r, m); err != nil {
				return s, err
			} else if matches {
				targets[k] = append(targets[k], i)
				e.matches.WithLabelValues(string(r.Spec.Action)).Inc()
			}
		}
	}
	for k, r := range rs.Rules {
		if len(targets[k]) > 0 {
			s.Matches = append(s.Matches, rulebook.Match{ID: r.ID, Targets: targets[k]})
		}
	}
	return s, nil
}

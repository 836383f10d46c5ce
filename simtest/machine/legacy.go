package machine

import (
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
	m.History = m.History.WithoutFingerprint()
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

package machine

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file checks what happens to the copies for fullUser in TestRandomGroups.

// checkBounces checks and discards the pending DSNs of a message that fullUser's mailbox has refused for some addresses.
func (sim *groupSimulation) checkBounces(m *groupMessage, refused []mail.Address) {
	var notices []mail.Address
	if to := m.omittedCopies(); len(to) > 0 {
		if !sim.model.forwards[fullUser].KeepCopy {
			fail(1, "MAIL IS LOST: the copy for %s is omitted, but is not a kept copy", to[0].Address)
		}
		if !sim.sentNotKept {
			notices = append(notices, to[0].Address)
		}
		sim.sentNotKept = true
		refused = nil
	}
	dsns, err := sim.node.spool().PendingDSNs(spool.DSNKey{}, 10)
	must(err)
	var bounced, notified []mail.Address
	for _, dsn := range dsns {
		for _, r := range dsn.To {
			switch {
			case dsn.Report == nil:
				bounced = append(bounced, r.Address)
			case dsn.Report.Kind == spool.ReportNotKept:
				notified = append(notified, r.Address)
			default:
				fail(0, "unexpected report %+v for %s", *dsn.Report, r.Address)
			}
		}
		must(sim.submit(spool.DiscardDSN{Key: dsn.Key, Reported: dsn.HasForwarding()}, nil).Err)
	}
	expectAddresses("bounced", bounced, refused)
	expectAddresses("notified of omitted copies", notified, notices)
}

// omittedCopies returns the recipients in fullUser's mailbox if her forward continues without them.
func (m *groupMessage) omittedCopies() []mail.Recipient {
	targets := m.Mail.Enqueue.Targets
	i := slices.IndexFunc(targets, func(t spool.Target) bool { return t.Queue == spool.MailboxQueue(fullUser) })
	if i < 0 {
		return nil
	}
	refusals := make([]spool.Refusal, len(targets))
	refusals[i] = spool.OverQuota
	omitKeptCopies(targets, refusals)
	if refusals[i] != spool.NotKept {
		return nil
	}
	return targets[i].To
}

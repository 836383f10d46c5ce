package diagnose

import (
	"cmp"
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
)

// heldSpamSenders returns the senders whose spam is being held or is still on hold, and the advice for them.
func heldSpamSenders(r relay.Reader) (senders []relay.Client, names, advice string) {
	var all []string
	for run := range r.SpamRuns(new(error)) { // the status is useful without them
		if run.Since != 0 {
			senders = append(senders, run.Client)
			all = append(all, endpoint.SenderName(run.Client))
		}
	}
	if len(all) == 0 {
		return nil, "", ""
	}
	return senders, joinNames(all, maxNamesShown), fmt.Sprintf("bsmtpd queue list --state hold --sent-by %s; once it is removed and its source has stopped: "+
		"bsmtpd relay server set %s %s safe", all[0], senders[0].Login, cmp.Or(senders[0].Server, endpoint.PasswordServer))
}

// spamWarnings names the senders of held spam. The overview has its own check, so this is no warning of the node.
func (h *StatusHandler) spamWarnings() (out wire.Warnings) {
	if senders, names, advice := heldSpamSenders(h.Node.Relay()); len(senders) > 0 {
		out.Add(wire.TopicHeldSpam, fmt.Sprintf("outbound spam is being held for %s; to review it: %s", names, advice))
	}
	return out
}

func (c *healthChecker) checkSpamRuns() {
	senders, names, advice := heldSpamSenders(c.h.Node.Relay())
	for _, sender := range senders {
		customer, _ := c.h.Node.Directory().Customer(sender.Login) // other checks report a damaged account
		c.addAffected(wire.TopicHeldSpam, customer, endpoint.SenderName(sender))
	}
	if len(senders) > 0 {
		c.report(wire.TopicHeldSpam, "outbound spam", wire.Warn, "senders", "Outbound spam is being held for "+names,
			"Their other mail is sent. Held mail goes to the trash after the outbound queue lifetime.",
			"Review the mail, and release it if it is wanted: "+advice)
	}
}

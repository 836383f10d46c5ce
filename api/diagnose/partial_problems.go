package diagnose

import (
	"cmp"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// partialProblems lists the queues whose server rejects some mail for a reason that concerns bsmtpd.
type partialProblems struct {
	logins   []mail.Login
	outbound spool.QueueName // the first queue with such mail for a smarthost, or ""
}

func findPartialProblems(node Node) (found partialProblems) {
	for p := range node.Spool().Problems(new(error)) { // the totals report an unreadable spool
		if !p.Rejection.IsPartial || node.Spool().IsSuspendedByImport(p.Queue, node.Now()) {
			continue
		}
		switch q, _, _ := node.Spool().Queue(p.Queue); {
		case q.Messages == 0: // only the next delivery session clears the problem
		case p.Queue.IsOutbound():
			found.outbound = cmp.Or(found.outbound, p.Queue)
		default:
			found.logins = append(found.logins, p.Queue.Login())
		}
	}
	return found
}

// describe returns the finding and the advice, or "" if there is no problem.
func (p partialProblems) describe() (finding, advice string) {
	var names []string
	if p.outbound != "" {
		names = append(names, "the smarthost for "+string(p.outbound))
		advice = "bsmtpd queue list --queue " + string(p.outbound)
	}
	for _, login := range p.logins {
		names = append(names, string(login))
	}
	if len(names) == 0 {
		return "", ""
	}
	if len(p.logins) > 0 {
		advice = "bsmtpd account explain " + string(p.logins[0])
	}
	return "servers reject some mail, which bounces after five days: " + joinNames(names, maxNamesShown), advice
}

// rejectionWarnings reports partial problems. Like quotaWarnings, they are no warnings of the node.
func (h *StatusHandler) rejectionWarnings() (out wire.Warnings) {
	if finding, advice := findPartialProblems(h.Node).describe(); finding != "" {
		out.Add(wire.TopicRejectedMessages, finding+"; for the reason: "+advice)
	}
	return out
}

func (c *healthChecker) checkPartialProblems() {
	problems := c.queues.partial
	finding, advice := problems.describe()
	if finding == "" {
		return
	}
	for _, login := range problems.logins {
		c.addAffected(wire.TopicRejectedMessages, login, "")
	}
	c.report(wire.TopicRejectedMessages, "rejected mail", wire.Warn, "", "S"+finding[1:],
		"The cause is a setting or a fault of the server, such as an SPF check of our IP addresses.", "For the reason: "+advice)
}

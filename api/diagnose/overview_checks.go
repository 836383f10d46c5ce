package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"

	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// healthChecker runs the health checks of the overview. Each check covers one subject and reports the problem, its
// impact and the remedy. A subject is reported once, even if it has several problems. The alerts in
// deploy/prometheus page an operator; these checks then help with the diagnosis.
type healthChecker struct {
	h        *OverviewHandler
	queues   *queueStats
	system   *systemStats
	now      mail.Time
	setup    Setup // the zero value if it is unknown
	findings []wire.Finding
	affected map[wire.Topic][]wire.Affected // the complete lists that findings abbreviate

	suspensions []spool.Suspension
	rules       []wire.Rule

	warnings       wire.Warnings       // distinct node warnings, in the order first seen
	nodesByWarning map[string][]string // the nodes that report each warning, by its text
}

// Warning thresholds.
const (
	lowDiskBytes      = 10 << 30           // well above the level at which a node stops accepting mail
	certExpiryWarning = 7 * 24 * time.Hour // certificates are normally renewed much earlier
	maxMissedSweeps   = 2
)

func (c *healthChecker) run() []wire.Finding {
	c.checkLeader()
	c.checkDeliveryStop()
	for _, m := range c.system.cluster.Members {
		c.checkMember(&m)
	}
	c.reportWarnings()
	c.checkVersions()
	c.checkSettings()
	if c.setup.TestCopy { // the other checks are about services that it does not run
		return c.findings
	}
	c.checkQueues()
	c.checkQuotas()
	c.checkSuspensions()
	c.checkRules()
	c.checkSuspects()
	c.checkSpamRuns()
	c.checkServerRequests()
	c.checkNAS()
	c.checkScanners()
	if c.h.Setup != nil {
		c.reportTLSPassed(c.setup)
		c.checkProviderDNS(c.setup)
		c.checkBackup(c.setup)
	}
	return c.findings
}

func (c *healthChecker) report(topic wire.Topic, name string, v wire.Verdict, subject, finding, reason, advice string) {
	c.findings = append(c.findings, wire.Finding{Name: name, Verdict: v, Found: finding, Advice: advice, Topic: topic, Why: reason, About: subject})
}

// addAffected adds an item to the complete list of a topic.
func (c *healthChecker) addAffected(topic wire.Topic, account mail.Login, text string) {
	if c.affected == nil {
		c.affected = map[wire.Topic][]wire.Affected{}
	}
	c.affected[topic] = append(c.affected[topic], wire.Affected{Account: account, Text: text})
}

// reportOK records a passed check, for which only the name is displayed.
func (c *healthChecker) reportOK(name string) {
	c.findings = append(c.findings, wire.Finding{Name: name, Verdict: wire.OK})
}

func (c *healthChecker) checkLeader() {
	if c.system.cluster.Leader == "" {
		c.report(wire.TopicQuorum, "leader", wire.Bad, "", "The cluster has no leader", "Mail is not being accepted or delivered. Sending servers will queue it and retry.",
			"Start the missing nodes. A majority of the voters must be running and able to reach each other.")
		return
	}
	c.reportOK("leader")
	if c.system.cluster.HasTwoVoters() {
		c.report(wire.TopicQuorum, "votes", wire.Warn, "", "The cluster has only two voters", "Both are needed for a quorum, so no mail is accepted if either fails.",
			"Add a third node (a small one is enough), or make one node a non-voter (node.cluster.learner).")
		return
	}
	c.reportOK("votes")
}

func (c *healthChecker) checkMember(m *wire.ClusterMember) {
	subject := "member/" + m.Node
	if m.Node == c.h.NodeName { // bypass the cache, so that an operator sees the effect of a fix immediately
		warnings := c.h.Warnings()
		m.Warnings, m.WarningTopics, m.WarningDetails = warnings.Texts(), warnings.Topics(), warnings.Details()
		m.Reasons, m.DiskFull = c.h.NotReady(), new(c.h.IsDiskFull())
		m.Ready = len(m.Reasons) == 0
	}
	switch {
	case !m.Reachable:
		c.report(wire.TopicNode, "node "+m.Node, wire.Bad, subject, m.Node+" is unreachable", strings.Join(m.Reasons, "; "), "Check that the node is running and that the other nodes can reach its cluster port.")
		return
	case !m.Ready && m.CatchUp != nil && m.CatchUp.Cause != "":
		c.report(wire.TopicCatchUp, "node "+m.Node, wire.Bad, subject, m.Node+" cannot catch up", strings.Join(m.Reasons, "; "), "Fix the reported cause. The node then resumes automatically.")
		return
	case !m.Ready && m.CatchUp != nil:
		c.report(wire.TopicCatchUp, "node "+m.Node, wire.Warn, subject, m.Node+" is catching up", strings.Join(m.Reasons, "; "), "Wait, and keep the other nodes running. The node accepts mail when it has caught up.")
	case !m.Ready && m.IsDiskFull():
		c.report(wire.TopicDisk, "node "+m.Node, wire.Bad, "removed", m.Node+" is not accepting mail: disk full", strings.Join(m.Reasons, "; "), c.freeSpaceAdvice(m))
		return
	case !m.Ready:
		c.report(wire.TopicNode, "node "+m.Node, wire.Bad, subject, m.Node+" is not accepting mail", strings.Join(m.Reasons, "; "), "Fix the reported problem on that node.")
	default:
		c.reportOK("node " + m.Node)
	}
	c.checkDisk(m)
	if offset, isWrong := m.ClockSkew(); isWrong {
		c.report(wire.TopicClock, "clock of "+m.Node, wire.Warn, subject, fmt.Sprintf("The clock on %s is off by %s", m.Node, offset.Abs()),
			"The node uses the other nodes' time until its clock is corrected.", "Check that NTP is running on the node.")
	} else {
		c.reportOK("clock of " + m.Node)
	}
	if remaining := time.Until(m.CertificateUntil); !m.CertificateUntil.IsZero() && remaining < certExpiryWarning {
		c.report(wire.TopicNodeCertificate, "certificate of "+m.Node, wire.Warn, subject, fmt.Sprintf("The cluster certificate of %s has not been renewed", m.Node),
			fmt.Sprintf("It expires in %s. The other nodes will then reject connections with this node.", formatAge(max(0, remaining))), "Check the node's log for the cause.")
	}
	c.collectWarnings(m)
	for _, p := range m.Pool {
		if p.Fault == "clean" || p.Fault == "untried" {
			continue
		}
		problem, advice := describeIPFault(p.Fault)
		c.report(wire.TopicSourceIP, "address "+p.Address.String(), wire.Warn, "address/"+p.Address.String(), fmt.Sprintf("Outbound IP %s on %s %s", p.Address, m.Node, problem),
			strings.Join(p.Why, "; "), advice)
	}
}

// describeIPFault returns the description of a source IP's fault and the advice for it.
func describeIPFault(fault string) (problem, advice string) {
	const delist = "Identify and stop the sender responsible, then request delisting."
	switch fault {
	case "listed":
		return "is listed on a DNSBL", delist
	case "blocked":
		return "is blocked by a receiver", delist
	case "misnamed":
		return "has mismatched reverse DNS", "Make sure that the PTR record and the host name point to each other."
	case "absent":
		return "is not assigned to a network interface", "Add the address to the host, or remove it from the IP pool."
	}
	return "is " + fault, ""
}

// collectWarnings adds a member's warnings to c.warnings.
func (c *healthChecker) collectWarnings(m *wire.ClusterMember) {
	for _, w := range m.WarningsWithTopics() {
		if w.Cause == wire.WarningLowSpace || w.Cause == wire.WarningClockSkew {
			continue // checkMember reports these itself
		}
		if c.nodesByWarning[w.Text] == nil {
			c.warnings = append(c.warnings, w)
		}
		c.nodesByWarning[w.Text] = append(c.nodesByWarning[w.Text], m.Node)
	}
}

// reportWarnings reports each node warning once, with the nodes that have it. Nodes have similar configurations, so
// they often share warnings.
func (c *healthChecker) reportWarnings() {
	for _, w := range c.warnings {
		nodes := c.nodesByWarning[w.Text]
		names, subject := strings.Join(nodes, ", "), "member/"+nodes[0]
		tls, isTLS := tlsProblems[w.Cause]
		switch {
		case isTLS:
			c.report(wire.TopicTLS, "warning", tls.verdict, subject, fmt.Sprintf(tls.heading, names), w.Text, "")
		case w.Cause == wire.WarningOldMembers:
			advice := "To accept mail again: " + w.Advice + "."
			c.report(wire.TopicVersions, "protocol", wire.Bad, subject, "Mail is not accepted on "+names, w.Reason, advice)
		case w.Cause == wire.WarningDegraded: // every node reports it
			c.report(wire.TopicDegraded, "health of "+w.Node, wire.Warn, "member/"+w.Node, w.Node+" is degraded", w.Reason, "")
		default:
			c.report(w.Topic, "warning", wire.Warn, subject, "Warning on "+names, w.Text, "")
		}
	}
}

func (c *healthChecker) checkVersions() {
	versions := map[string]bool{}
	for _, m := range c.system.cluster.Members {
		if m.Version != "" {
			versions[m.Version] = true
		}
	}
	if len(versions) > 1 {
		c.report(wire.TopicVersions, "versions", wire.Warn, "", "The nodes run different versions: "+strings.Join(slices.Sorted(maps.Keys(versions)), ", "), "New features become available once all nodes are upgraded and the upgrade is finalized.", "Upgrade the remaining nodes one at a time.")
		return
	}
	c.reportOK("versions")
}

// checkSettings reports settings that differ between nodes, usually because a change was not applied to all of
// them. It does nothing while the nodes run different releases, whose settings may have other names and defaults.
func (c *healthChecker) checkSettings() {
	settings := map[string]map[string][]string{} // node names, by setting and value
	for _, m := range c.system.cluster.Members {
		if m.Speaks != c.system.cluster.Members[0].Speaks {
			return
		}
		for name, value := range m.Rules {
			if settings[name] == nil {
				settings[name] = map[string][]string{}
			}
			settings[name][value] = append(settings[name][value], m.Node)
		}
	}
	consistent := true
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if len(settings[name]) < 2 {
			continue
		}
		consistent = false
		var values []string
		for value, nodes := range settings[name] {
			values = append(values, fmt.Sprintf("%s: %s", strings.Join(nodes, ", "), cmp.Or(value, "not set")))
		}
		slices.Sort(values)
		c.report(wire.TopicSettings, "setting "+name, wire.Warn, "", name+" differs between nodes", strings.Join(values, "; "),
			"Configure the same value on every node, including any secret files, and reload. If the difference is intended, list the setting in node.local_settings.")
	}
	if consistent {
		c.reportOK("settings of all nodes")
	}
}

func (c *healthChecker) checkQueues() {
	stats := c.queues
	if stats.unscheduled > 0 {
		c.report(wire.TopicSchedule, "next attempts", wire.Bad, "reason/"+wire.WaitsDue, fmt.Sprintf("No delivery attempt is scheduled for the mail in %s", endpoint.Plural(int(stats.unscheduled), "queue")),
			"The queue sweep will pick it up within hours.", "Retry all queues now, and report this as a bug.")
	} else {
		c.reportOK("next attempts")
	}
	if len(stats.refusing) > 0 {
		c.report(wire.TopicRefusingServers, "servers", wire.Warn, "reason/"+wire.WaitsRefused, fmt.Sprintf("%s been refusing all mail: %s", serversHave(int64(len(stats.refusing))), c.listLogins(wire.TopicRefusingServers, stats.refusing)),
			"The mail stays queued until the problem is fixed.", "For the reason: bsmtpd account explain "+string(stats.refusing[0])+
				". If many servers are affected at once, check whether your source IP is on a blocklist.")
	} else {
		c.reportOK("customers' servers")
	}
	if stats.smarthostRefused != "" {
		c.report(wire.TopicSmarthost, "smarthost", wire.Bad, "reason/"+wire.WaitsRefused, "A smarthost is refusing all mail", "Its mail stays queued until the problem is fixed.", "To see its reply: bsmtpd queue show "+string(stats.smarthostRefused))
	}
	c.checkPartialProblems()
	if deferringAll := c.queues.deferringAll; len(deferringAll) > 0 {
		c.report(wire.TopicDeferringServers, "servers that say later", wire.Warn, "reason/"+wire.WaitsDeferred, fmt.Sprintf("%s deferred all mail for over 12 hours: %s", serversHave(int64(len(deferringAll))), c.listLogins(wire.TopicDeferringServers, deferringAll)),
			"The mail stays queued and will be retried.", "To see the reply: bsmtpd account explain "+string(deferringAll[0]))
	}
	if deferringSome := c.queues.deferringSome; len(deferringSome) > 0 {
		c.report(wire.TopicDeferredMessages, "mail that is left", wire.Warn, "", fmt.Sprintf("%s deferred some messages for over 12 hours while accepting others: %s", serversHave(int64(len(deferringSome))), c.listLogins(wire.TopicDeferredMessages, deferringSome)),
			"The messages stay queued and will be retried. Their senders may be unaware of the delay.", "For the reason: bsmtpd account explain "+string(deferringSome[0]))
	}
	settings, _ := c.h.Node.Settings()
	if age := c.now.Sub(c.system.lastSweep); c.system.lastSweep != 0 && settings.SweepInterval > 0 && age > maxMissedSweeps*settings.SweepInterval+time.Hour {
		c.report(wire.TopicSchedule, "sweep", wire.Warn, "", fmt.Sprintf("The last queue sweep was %s ago", formatAge(age)), "The sweep finds queued mail that has no delivery attempt scheduled.", "Check that the cluster has a leader, then check the leader's log.")
	} else {
		c.reportOK("sweeps")
	}
}

// checkQuotas reports the accounts that refuse mail because they are full.
func (c *healthChecker) checkQuotas() {
	var err error
	full := slices.Collect(capacityOf(c.h.Node).Refusing(c.now, &err))
	if len(full) == 0 {
		c.reportOK("storage of accounts")
		return
	}
	c.report(wire.TopicQuota, "storage of accounts", wire.Warn, "", "Full accounts are refusing mail: "+c.listLogins(wire.TopicQuota, full),
		"New mail is rejected, or deferred if the account is set to defer.", "Raise the quota: bsmtpd account set "+string(full[0])+" --quota SIZE")
}

// listLogins records the logins as affected. It returns up to maxNamesShown of them, and the number of any others.
func (c *healthChecker) listLogins(topic wire.Topic, logins []mail.Login) string {
	names := make([]string, len(logins))
	for i := range logins {
		names[i] = string(logins[i])
		c.addAffected(topic, logins[i], "")
	}
	return joinNames(names, maxNamesShown)
}

func serversHave(servers int64) string {
	if servers == 1 {
		return "One server has"
	}
	return fmt.Sprintf("%d servers have", servers)
}

func (c *healthChecker) checkSuspensions() {
	n := 0
	for i := range c.suspensions {
		s := &c.suspensions[i]
		if !queues.IsHoldActive(&s.Hold, c.now) {
			continue
		}
		if n++; s.Scope != spool.ScopeAll {
			continue
		}
		reason := "Mail is still accepted and queued."
		if s.Hold.Reason != "" {
			reason = fmt.Sprintf("Reason given by %s: %s", s.Hold.By, s.Hold.Reason)
		}
		c.report(wire.TopicSuspension, "delivery", wire.Bad, "suspensions", fmt.Sprintf("All delivery has been suspended for %s", formatAge(c.now.Sub(s.Hold.At))), reason, "To resume delivery: bsmtpd delivery resume all")
		return
	}
	c.reportOK("delivery")
}

// checkSuspects reports customer servers that are rate limited as suspect. Blocked (unsafe) servers are omitted,
// because they do no further harm and may stay blocked for weeks.
func (c *healthChecker) checkSuspects() {
	var names []string
	var err error
	for s := range c.h.Node.Relay().Reputations("", &err) {
		if s.StatusAt(c.now) == relay.Suspect {
			server := cmp.Or(s.Client.Server, "password login")
			names = append(names, fmt.Sprintf("%s (account %s)", server, s.Client.Login))
			c.addAffected(wire.TopicSuspects, s.Client.Login, server)
		}
	}
	if len(names) == 0 {
		c.reportOK("senders")
		return
	}
	finding := "Customer servers suspected of sending spam: "
	if len(names) == 1 {
		finding = "Customer server suspected of sending spam: "
	}
	if more := len(names) - maxNamesShown; more > 0 {
		names = append(names[:maxNamesShown], fmt.Sprintf("and %d more", more))
	}
	c.report(wire.TopicSuspects, "senders", wire.Warn, "senders", finding+strings.Join(names, ", "), "Mail to new recipients is rate-limited.", "Review the mail and block any source of spam: bsmtpd relay senders")
}

// checkServerRequests reports customers' requests for sending servers that await a decision.
func (c *healthChecker) checkServerRequests() {
	var names []string
	var err error
	for q := range (registration.Reader{R: c.h.Node.Relay().R}).Pending(c.now, &err) {
		names = append(names, fmt.Sprintf("%s (account %s)", q.Address, q.Login))
		c.addAffected(wire.TopicServerRequests, q.Login, fmt.Sprint(q.Address))
	}
	if len(names) > 0 {
		c.report(wire.TopicServerRequests, "server requests", wire.Warn, "requests", "Sending servers awaiting approval: "+joinNames(names, maxNamesShown),
			"They cannot relay until you approve them or they send their one-time code.", "Approve or refuse the requests: bsmtpd relay request list")
	}
}

const maxNamesShown = 5

// checkNAS reports a NAS that has stopped sending login events. Its customers' mail then waits for the next
// scheduled retry.
func (c *healthChecker) checkNAS() {
	byNAS := c.queues.presence.byNAS
	var silent []string
	for _, name := range slices.Sorted(maps.Keys(byNAS)) {
		if quiet, isSilent := byNAS[name].silence(c.now); isSilent {
			silent = append(silent, name)
			c.addAffected(wire.TopicNAS, "", fmt.Sprintf("NAS %s has reported no logins for %s", name, formatAge(quiet)))
		}
	}
	if len(silent) == 0 {
		if len(byNAS) > 0 {
			c.reportOK("access servers")
		}
		return
	}
	reason := fmt.Sprintf("It reported %d in the preceding 24 hours. Mail for its customers now waits for the next scheduled retry.", byNAS[silent[0]].started)
	if len(silent) > 1 {
		reason += " Also silent: " + joinNames(silent[1:], maxNamesShown) + "."
	}
	c.report(wire.TopicNAS, "access server "+silent[0], wire.Bad, "logins", c.affected[wire.TopicNAS][0].Text, reason, "Check that its RADIUS accounting packets still reach a node.")
}

// gauges holds values of this node's metrics, by metric name and label value.
type gauges map[string]map[string]float64

var watchedGauges = []string{"scanner_up", "dnsbl_disabled", "dnsbl_domain_disabled", "quarantine_digest_lag_seconds"}

func (h *OverviewHandler) readGauges() gauges {
	out := gauges{}
	families, err := h.Metrics.Gatherer().Gather()
	if err != nil && families == nil {
		return out
	}
	for _, f := range families {
		name := strings.TrimPrefix(f.GetName(), metric.Namespace+"_")
		if !slices.Contains(watchedGauges, name) || f.GetType() != dto.MetricType_GAUGE {
			continue
		}
		out[name] = map[string]float64{}
		for _, m := range f.GetMetric() {
			label := ""
			for _, p := range m.GetLabel() {
				label = p.GetValue()
			}
			out[name][label] = m.GetGauge().GetValue()
		}
	}
	return out
}

const maxDigestDelay = 30 * time.Hour

// checkScanners checks the scanners, DNSBLs and quarantine digests, based on this node's metrics.
func (c *healthChecker) checkScanners() {
	node := c.h.NodeName
	g := c.system.gauges
	for _, name := range slices.Sorted(maps.Keys(g["scanner_up"])) {
		if g["scanner_up"][name] != 0 {
			c.reportOK(name)
			continue
		}
		c.report(wire.TopicScanner, name, wire.Bad, "member/"+node, fmt.Sprintf("%s is not scanning mail on %s", name, node), "Mail is deferred or accepted unscanned, depending on the unavailable_action setting.", "Check that the scanner is running. The log on "+node+" shows the error.")
	}
	for _, kind := range []struct{ gauge, key string }{{"dnsbl_disabled", "dnsbl"}, {"dnsbl_domain_disabled", "dnsbl_domains"}} {
		for _, name := range slices.Sorted(maps.Keys(g[kind.gauge])) {
			if g[kind.gauge][name] == 0 {
				c.reportOK(name)
				continue
			}
			c.report(wire.TopicDNSBL, name, wire.Warn, "member/"+node, fmt.Sprintf("DNSBL %s failed its health check and is not being queried", name), "More spam may get through.", "The log on "+node+" gives the reason. If the list blocks your resolver, run your own (filter.lookups.resolver). If the list has shut down, remove it from filter.lookups."+kind.key+".")
		}
	}
	if age := time.Duration(g["quarantine_digest_lag_seconds"][""]) * time.Second; age > maxDigestDelay {
		c.report(wire.TopicDigests, "digests", wire.Warn, "member/"+node, fmt.Sprintf("A customer has been waiting %s for a quarantine digest", formatAge(age)), "", "The log identifies the account. The usual cause is that it has no usable contact address.")
	}
}

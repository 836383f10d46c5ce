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
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// look is what an operator would look at if he had the time. Each check is about one thing, says what
// follows from it and what to do, and is told once although several things are wrong with it: the
// alerts of deploy/prometheus wake people, this tells who comes.
type look struct {
	h       *OverviewHandler
	waiting *waiting
	around  *around
	now     mail.Time
	out     []wire.Finding

	suspensions []spool.Suspension
	rulebook    []wire.Rule

	warned []string            // what nodes warn of, in the order in which it was met
	warn   map[string][]string // and which do
}

// Bounds of what is normal.
const (
	lowDisk       = 10 << 30 // bytes; a node refuses mail much later
	maxClock      = 10 * time.Second
	certificateBy = 7 * 24 * time.Hour // it is renewed long before
	sweepsMissed  = 2
)

func (l *look) all() []wire.Finding {
	l.leader()
	for _, m := range l.around.cluster.Members {
		l.member(&m)
	}
	l.warnings()
	l.builds()
	l.rules()
	l.queues()
	l.suspended()
	l.ruled()
	l.suspects()
	l.access()
	l.engines()
	return l.out
}

func (l *look) say(name string, v wire.Verdict, about, found, why, advice string) {
	l.out = append(l.out, wire.Finding{Check: wire.Check{Name: name, Verdict: v, Found: found, Advice: advice}, Why: why, About: about})
}

// fine tells a check that found nothing; name is all that anybody reads of it.
func (l *look) fine(name string) { l.say(name, wire.OK, "", "", "", "") }

func (l *look) leader() {
	if l.around.cluster.Leader == "" {
		l.say("leader", wire.Bad, "", "The cluster has no leader", "Mail is not being accepted or delivered. Sending servers will queue it and retry.",
			"Start the missing nodes. A majority of the voters must be running and able to reach each other.")
		return
	}
	l.fine("leader")
	if l.around.cluster.TwoVotes() {
		l.say("votes", wire.Warn, "", "The cluster has only two voters", "Both are needed for a quorum, so no mail is accepted if either fails.",
			"Add a third node (a small one is enough), or make one node a non-voter (node.cluster.learner).")
		return
	}
	l.fine("votes")
}

func (l *look) member(m *wire.ClusterMember) {
	about := "member/" + m.Node
	if m.Node == l.h.Name { // as it is now: somebody has just changed something, and looks whether it helped
		m.Reasons, m.Warnings = l.h.NotReady(), l.h.Warnings()
		m.Ready = len(m.Reasons) == 0
	}
	switch {
	case !m.Reachable:
		l.say("node "+m.Node, wire.Bad, about, m.Node+" is unreachable", strings.Join(m.Reasons, "; "), "Check that the node is running and that the other nodes can reach its cluster port.")
		return
	case !m.Ready && strings.Contains(strings.Join(m.Reasons, " "), wire.NoSpace):
		l.say("node "+m.Node, wire.Bad, "removed", m.Node+" is not accepting mail: disk full", strings.Join(m.Reasons, "; "), l.makeRoom(m))
		return
	case !m.Ready:
		l.say("node "+m.Node, wire.Bad, about, m.Node+" is not accepting mail", strings.Join(m.Reasons, "; "), "Fix the reported problem on that node.")
	default:
		l.fine("node " + m.Node)
	}
	l.disk(m)
	if off := time.Duration(m.ClockOffMS) * time.Millisecond; off.Abs() > maxClock {
		l.say("clock of "+m.Node, wire.Warn, about, fmt.Sprintf("The clock on %s is off by %s", m.Node, off.Abs().Round(time.Second)),
			"The node uses the other nodes' time until its clock is corrected.", "Check that NTP is running on the node.")
	} else {
		l.fine("clock of " + m.Node)
	}
	if left := time.Until(m.CertificateUntil); !m.CertificateUntil.IsZero() && left < certificateBy {
		l.say("certificate of "+m.Node, wire.Warn, about, fmt.Sprintf("The cluster certificate of %s has not been renewed", m.Node),
			fmt.Sprintf("It expires in %s. The other nodes will then reject connections with this node.", ago(max(0, left))), "Check the node's log for the cause.")
	}
	for _, w := range m.Warnings {
		if strings.HasPrefix(w, wire.Refusing) || strings.HasPrefix(w, wire.WrongClock) {
			continue // the checks above have told it
		}
		if l.warn[w] == nil {
			l.warned = append(l.warned, w)
		}
		l.warn[w] = append(l.warn[w], m.Node)
	}
	for _, p := range m.Pool {
		if p.Fault == "clean" || p.Fault == "untried" {
			continue
		}
		problem, advice := describeIPFault(p.Fault)
		l.say("address "+p.Address.String(), wire.Warn, "address/"+p.Address.String(), fmt.Sprintf("Outbound IP %s on %s %s", p.Address, m.Node, problem),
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

// warnings tells once what several nodes warn of: their configurations are alike.
func (l *look) warnings() {
	for _, w := range l.warned {
		nodes := l.warn[w]
		found := "Warning on " + strings.Join(nodes, ", ")
		l.say("warning", wire.Warn, "member/"+nodes[0], found, w, "")
	}
}

func (l *look) builds() {
	all := map[string]bool{}
	for _, m := range l.around.cluster.Members {
		if m.Version != "" {
			all[m.Version] = true
		}
	}
	if len(all) > 1 {
		l.say("versions", wire.Warn, "", "The nodes run different versions: "+strings.Join(slices.Sorted(maps.Keys(all)), ", "), "New features become available once all nodes are upgraded.", "Upgrade the remaining nodes one at a time.")
		return
	}
	l.fine("versions")
}

// rules finds settings that one node has otherwise than another: mostly a change that was not made everywhere.
func (l *look) rules() {
	said := map[string]map[string][]string{} // by name and value: the nodes
	for _, m := range l.around.cluster.Members {
		for name, value := range m.Rules {
			if said[name] == nil {
				said[name] = map[string][]string{}
			}
			said[name][value] = append(said[name][value], m.Node)
		}
	}
	alike := true
	for _, name := range slices.Sorted(maps.Keys(said)) {
		if len(said[name]) < 2 {
			continue
		}
		alike = false
		var has []string
		for value, nodes := range said[name] {
			has = append(has, fmt.Sprintf("%s: %s", strings.Join(nodes, ", "), cmp.Or(value, "not set")))
		}
		slices.Sort(has)
		l.say("setting "+name, wire.Warn, "", name+" differs between nodes", strings.Join(has, "; "),
			"Configure the same value on every node. Otherwise, how a message is handled depends on the node that processes it.")
	}
	if alike {
		l.fine("settings of all nodes")
	}
}

func (l *look) queues() {
	w := l.waiting
	if w.stranded > 0 {
		l.say("next attempts", wire.Bad, "reason/"+wire.WaitsTurn, fmt.Sprintf("No delivery attempt is scheduled for the mail in %s", endpoint.Plural(int(w.stranded), "queue")),
			"The queue sweep will pick it up within hours.", "Retry all queues now, and report this as a bug.")
	} else {
		l.fine("next attempts")
	}
	if len(w.refused) > 0 {
		l.say("servers", wire.Warn, "reason/"+wire.WaitsRefused, fmt.Sprintf("%s been refusing all mail: %s", takes(int64(len(w.refused))), firstOf(w.refused)),
			"The mail stays queued until the problem is fixed.", "For the reason: bsmtpd account explain "+string(w.refused[0])+
				". If many servers are affected at once, check whether your source IP is on a blocklist.")
	} else {
		l.fine("customers' servers")
	}
	if w.unsent != "" {
		l.say("smarthost", wire.Bad, "reason/"+wire.WaitsRefused, "The smarthost is refusing all mail", "Outbound mail stays queued until the problem is fixed.", "To see its reply: bsmtpd queue show "+string(w.unsent))
	}
	if later := l.waiting.later; len(later) > 0 {
		l.say("servers that say later", wire.Warn, "reason/"+wire.WaitsLater, fmt.Sprintf("%s deferred all mail for over 12 hours: %s", takes(int64(len(later))), firstOf(later)),
			"The mail stays queued and will be retried.", "To see the reply: bsmtpd account explain "+string(later[0]))
	}
	if left := l.waiting.left; len(left) > 0 {
		l.say("mail that is left", wire.Warn, "", fmt.Sprintf("%s deferred some messages for over 12 hours while accepting others: %s", takes(int64(len(left))), firstOf(left)),
			"The messages stay queued and will be retried. Their senders may be unaware of the delay.", "For the reason: bsmtpd account explain "+string(left[0]))
	}
	set, _ := l.h.Node.Settings()
	if late := l.now.Sub(l.around.sweep); l.around.sweep != 0 && set.SweepInterval > 0 && late > sweepsMissed*set.SweepInterval+time.Hour {
		l.say("sweep", wire.Warn, "", fmt.Sprintf("The last queue sweep was %s ago", ago(late)), "The sweep finds queued mail that has no delivery attempt scheduled.", "Check that the cluster has a leader, then check the leader's log.")
	} else {
		l.fine("sweeps")
	}
}

// firstOf names the first few accounts.
func firstOf(all []mail.Login) string {
	names := make([]string, len(all))
	for i := range all {
		names[i] = string(all[i])
	}
	return join(names, suspectsNamed)
}

func takes(servers int64) string {
	if servers == 1 {
		return "One server has"
	}
	return fmt.Sprintf("%d servers have", servers)
}

func (l *look) suspended() {
	n := 0
	for i := range l.suspensions {
		s := &l.suspensions[i]
		if !queues.IsHoldActive(&s.Hold, l.now) {
			continue
		}
		if n++; s.Scope != spool.ScopeAll {
			continue
		}
		why := "Mail is still accepted and queued."
		if s.Hold.Reason != "" {
			why = fmt.Sprintf("Reason given by %s: %s", s.Hold.By, s.Hold.Reason)
		}
		l.say("delivery", wire.Bad, "suspensions", fmt.Sprintf("All delivery has been suspended for %s", ago(l.now.Sub(s.Hold.At))), why, "To resume delivery: bsmtpd delivery resume all")
		return
	}
	l.fine("delivery")
}

// suspects names the customers' servers that may send little now. Those that were stopped harm nobody any
// more, and may stay so for weeks.
func (l *look) suspects() {
	var names []string
	var err error
	for s := range l.h.Node.Relay().Reputations("", &err) {
		if s.StatusAt(l.now) == relay.Suspect {
			names = append(names, fmt.Sprintf("%s (account %s)", cmp.Or(s.Client.Server, "password login"), s.Client.Login))
		}
	}
	if len(names) == 0 {
		l.fine("senders")
		return
	}
	found := "Customer servers suspected of sending spam: "
	if len(names) == 1 {
		found = "Customer server suspected of sending spam: "
	}
	if more := len(names) - suspectsNamed; more > 0 {
		names = append(names[:suspectsNamed], fmt.Sprintf("and %d more", more))
	}
	l.say("senders", wire.Warn, "senders", found+strings.Join(names, ", "), "Mail to new recipients is rate-limited.", "Review the mail and block any source of spam: bsmtpd relay senders")
}

const suspectsNamed = 5

// access tells of access servers that have fallen silent: their customers' mail waits for the timer.
func (l *look) access() {
	for _, name := range slices.Sorted(maps.Keys(l.waiting.lines.servers)) {
		a := l.waiting.lines.servers[name]
		quiet, silent := a.silent(l.now)
		if !silent {
			continue
		}
		l.say("access server "+name, wire.Bad, "logins", fmt.Sprintf("NAS %s has reported no logins for %s", name, ago(quiet)),
			fmt.Sprintf("It reported %d in the preceding 24 hours. Mail for its customers now waits for the next scheduled retry.", a.started), "Check that its RADIUS accounting packets still reach a node.")
		return
	}
	if len(l.waiting.lines.servers) > 0 {
		l.fine("access servers")
	}
}

// gauges are figures of this node's own metrics, by name and label.
type gauges map[string]map[string]float64

var watched = []string{"engine_works", "dnsbl_off", "quarantine_untold_seconds"}

func (h *OverviewHandler) gauges() gauges {
	out := gauges{}
	families, err := h.Metrics.Gatherer().Gather()
	if err != nil && families == nil {
		return out
	}
	for _, f := range families {
		name := strings.TrimPrefix(f.GetName(), metric.Namespace+"_")
		if !slices.Contains(watched, name) || f.GetType() != dto.MetricType_GAUGE {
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

const maxUntold = 30 * time.Hour

// engines are what looks at mail, as this node meets it.
func (l *look) engines() {
	here := l.h.Name
	g := l.around.gauges
	for _, name := range slices.Sorted(maps.Keys(g["engine_works"])) {
		if g["engine_works"][name] != 0 {
			l.fine(name)
			continue
		}
		l.say(name, wire.Bad, "member/"+here, fmt.Sprintf("%s is not scanning mail on %s", name, here), "Mail is deferred or accepted unscanned, depending on the when_down setting.", "Check that the scanner is running. The log on "+here+" shows the error.")
	}
	for _, name := range slices.Sorted(maps.Keys(g["dnsbl_off"])) {
		if g["dnsbl_off"][name] == 0 {
			l.fine(name)
			continue
		}
		l.say(name, wire.Warn, "member/"+here, fmt.Sprintf("DNSBL %s failed its health check and is not being queried", name), "More spam may get through.", "If the list blocks your resolver, run your own (filter.ask.resolver). If the list has shut down, remove it from filter.ask.dnsbl.")
	}
	if late := time.Duration(g["quarantine_untold_seconds"][""]) * time.Second; late > maxUntold {
		l.say("digests", wire.Warn, "member/"+here, fmt.Sprintf("A customer has been waiting %s for a quarantine digest", ago(late)), "", "The log identifies the account. The usual cause is that it has no usable contact address.")
	}
}

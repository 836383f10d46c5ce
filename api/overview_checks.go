package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"

	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// look is what an operator would look at if he had the time. Each check is about one thing, says what
// follows from it and what to do, and is told once although several things are wrong with it: the
// alerts of deploy/prometheus wake people, this tells who comes.
type look struct {
	s       *Server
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
		l.say("leader", wire.Bad, "", "No node leads", "No mail is taken, and none is pushed. Senders keep theirs and try again.",
			"A majority of the nodes must run and reach each other: start those that are missing.")
		return
	}
	l.fine("leader")
	if l.around.cluster.TwoVotes() {
		l.say("votes", wire.Warn, "", "Two nodes have a vote", "When either is gone, no mail is taken: a majority of two is both.",
			"Let a third join, however small, or give one no vote (node.cluster.learner).")
		return
	}
	l.fine("votes")
}

func (l *look) member(m *wire.ClusterMember) {
	about := "member/" + m.Node
	if m.Node == l.s.deps.Name { // as it is now: somebody has just changed something, and looks whether it helped
		m.Reasons, m.Warnings = l.s.deps.NotReady(), l.s.deps.Warnings()
		m.Ready = len(m.Reasons) == 0
	}
	switch {
	case !m.Reachable:
		l.say("node "+m.Node, wire.Bad, about, m.Node+" does not answer", strings.Join(m.Reasons, "; "), "See whether it runs, and whether the others reach its port.")
		return
	case !m.Ready && strings.Contains(strings.Join(m.Reasons, " "), wire.NoSpace):
		l.say("node "+m.Node, wire.Bad, "removed", m.Node+" takes no mail: its disk is full", strings.Join(m.Reasons, "; "), l.makeRoom(m))
		return
	case !m.Ready:
		l.say("node "+m.Node, wire.Bad, about, m.Node+" takes no mail", strings.Join(m.Reasons, "; "), "The reason says what is missing.")
	default:
		l.fine("node " + m.Node)
	}
	l.disk(m)
	if off := time.Duration(m.ClockOffMS) * time.Millisecond; off.Abs() > maxClock {
		l.say("clock of "+m.Node, wire.Warn, about, fmt.Sprintf("The clock of %s is %s wrong", m.Node, off.Abs().Round(time.Second)),
			"The node goes by the others' clocks until it is set.", "See whether NTP runs there.")
	} else {
		l.fine("clock of " + m.Node)
	}
	if left := time.Until(m.CertificateUntil); !m.CertificateUntil.IsZero() && left < certificateBy {
		l.say("certificate of "+m.Node, wire.Warn, about, fmt.Sprintf("The certificate of %s is not renewed", m.Node),
			fmt.Sprintf("In %s the other nodes do not talk to it any more.", ago(max(0, left))), "Its log says why.")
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
		l.say("address "+p.Address.String(), wire.Warn, "address/"+p.Address.String(), fmt.Sprintf("%s, from which %s sends to the world, is %s", p.Address, m.Node, p.Fault),
			strings.Join(p.Why, "; "), "Find out whose mail was the cause, mend that, and have the address taken off.")
	}
}

// warnings tells once what several nodes warn of: their configurations are alike.
func (l *look) warnings() {
	for _, w := range l.warned {
		nodes := l.warn[w]
		found := nodes[0] + " warns"
		if len(nodes) > 1 {
			found = strings.Join(nodes, ", ") + " warn"
		}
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
		l.say("versions", wire.Warn, "", "The nodes run different versions: "+strings.Join(slices.Sorted(maps.Keys(all)), ", "), "What is new works when all have it.", "Upgrade the others, one after the other.")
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
			has = append(has, fmt.Sprintf("%s: %s", strings.Join(nodes, ", "), cmp.Or(value, "nothing")))
		}
		slices.Sort(has)
		l.say("setting "+name, wire.Warn, "", name+" is not the same on all nodes", strings.Join(has, "; "),
			"Write the same into the configuration of each: else it hangs on the node what becomes of a message.")
	}
	if alike {
		l.fine("settings of all nodes")
	}
}

func (l *look) queues() {
	w := l.waiting
	if w.stranded > 0 {
		l.say("next attempts", wire.Bad, "reason/"+wire.WaitsTurn, fmt.Sprintf("%s with mail that nobody is going to try", plural(int(w.stranded), "queue")),
			"A sweep finds it within hours.", "Try all now, and report it: this is a bug.")
	} else {
		l.fine("next attempts")
	}
	if len(w.refused) > 0 {
		l.say("servers", wire.Warn, "reason/"+wire.WaitsRefused, fmt.Sprintf("%s nothing at all, whoever it is for: %s", takes(int64(len(w.refused))), firstOf(w.refused)),
			"Their mail is kept until that is mended.", "What it wants: bsmtpd account explain "+string(w.refused[0])+". If they are many at once, our own address may be on a block list.")
	} else {
		l.fine("customers' servers")
	}
	if w.unsent != "" {
		l.say("smarthost", wire.Bad, "reason/"+wire.WaitsRefused, "The smarthost takes no mail at all", "Mail to the world is kept until that is mended.", "What it says: bsmtpd queue show "+string(w.unsent))
	}
	if later := l.waiting.later; len(later) > 0 {
		l.say("servers that say later", wire.Warn, "reason/"+wire.WaitsLater, fmt.Sprintf("%s nothing for half a day: they put off all that comes: %s", takes(int64(len(later))), firstOf(later)),
			"Their mail is kept, and tried again.", "Their own words: bsmtpd account explain "+string(later[0]))
	}
	if left := l.waiting.left; len(left) > 0 {
		l.say("mail that is left", wire.Warn, "", fmt.Sprintf("%s mail, but has left some for half a day: %s", takes(int64(len(left))), firstOf(left)),
			"It is kept, and tried again; its senders do not know.", "What is said of it: bsmtpd account explain "+string(left[0]))
	}
	set, _ := l.s.deps.Node.Settings()
	if late := l.now.Sub(l.around.sweep); l.around.sweep != 0 && set.SweepEvery > 0 && late > sweepsMissed*set.SweepEvery+time.Hour {
		l.say("sweep", wire.Warn, "", fmt.Sprintf("The last sweep over the queues was %s ago", ago(late)), "It finds mail that was forgotten.", "See whether a node leads; its log tells more.")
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
		return "One server takes"
	}
	return fmt.Sprintf("%d servers take", servers)
}

func (l *look) suspended() {
	n := 0
	for i := range l.suspensions {
		s := &l.suspensions[i]
		if !inForce(&s.Hold, l.now) {
			continue
		}
		if n++; s.Scope != spool.ScopeAll {
			continue
		}
		why := "Mail is taken in and kept."
		if s.Hold.Reason != "" {
			why = fmt.Sprintf("%s says: %s", s.Hold.By, s.Hold.Reason)
		}
		l.say("delivery", wire.Bad, "suspensions", fmt.Sprintf("Delivery has been suspended for everybody for %s", ago(l.now.Sub(s.Hold.At))), why, "If that is over: bsmtpd delivery resume all")
		return
	}
	l.fine("delivery")
}

// suspects names the customers' servers that may send little now. Those that were stopped harm nobody any
// more, and may stay so for weeks.
func (l *look) suspects() {
	var names []string
	var err error
	for s := range l.s.deps.Node.Relay().Standings("", &err) {
		if s.At(l.now) == relay.Suspect {
			names = append(names, fmt.Sprintf("%s of %s", cmp.Or(s.Client.Server, "the password"), s.Client.Login))
		}
	}
	if len(names) == 0 {
		l.fine("senders")
		return
	}
	found := "These servers of customers are suspect: "
	if len(names) == 1 {
		found = "A customer's server is suspect: "
	}
	if more := len(names) - suspectsNamed; more > 0 {
		names = append(names[:suspectsNamed], fmt.Sprintf("and %d more", more))
	}
	l.say("senders", wire.Warn, "senders", found+strings.Join(names, ", "), "They may send little to people whom they did not know.", "See what they send, and stop what is spam: bsmtpd relay senders")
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
		l.say("access server "+name, wire.Bad, "logins", fmt.Sprintf("The access server %s has told of no login for %s", name, ago(quiet)),
			fmt.Sprintf("In the day before it told of %d. Its customers' mail now waits for the timer.", a.started), "See whether its RADIUS accounting still reaches a node.")
		return
	}
	if len(l.waiting.lines.servers) > 0 {
		l.fine("access servers")
	}
}

// gauges are figures of this node's own metrics, by name and label.
type gauges map[string]map[string]float64

var watched = []string{"engine_works", "dnsbl_off", "quarantine_untold_seconds"}

func (s *Server) gauges() gauges {
	out := gauges{}
	families, err := s.deps.Metrics.Gatherer().Gather()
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
	here := l.s.deps.Name
	g := l.around.gauges
	for _, name := range slices.Sorted(maps.Keys(g["engine_works"])) {
		if g["engine_works"][name] != 0 {
			l.fine(name)
			continue
		}
		l.say(name, wire.Bad, "member/"+here, fmt.Sprintf("%s does not look at the mail of %s", name, here), "It waits at its senders, or passes unchecked, as when_down says.", "See whether it runs; the log of "+here+" says what it answers.")
	}
	for _, name := range slices.Sorted(maps.Keys(g["dnsbl_off"])) {
		if g["dnsbl_off"][name] == 0 {
			l.fine(name)
			continue
		}
		l.say(name, wire.Warn, "member/"+here, fmt.Sprintf("The block list %s fails its test and is not asked", name), "More spam may pass.", "Does it refuse your resolver? Run one of your own (filter.ask.resolver). If the list is gone, take it out of filter.ask.dnsbl.")
	}
	if late := time.Duration(g["quarantine_untold_seconds"][""]) * time.Second; late > maxUntold {
		l.say("digests", wire.Warn, "member/"+here, fmt.Sprintf("A customer has not heard for %s what is in his quarantine", ago(late)), "", "The log names him; most often he has no address that can be written to.")
	}
}

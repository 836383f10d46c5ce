package staff

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// todayPages are those about mail: how all is, where a message is, what waits.
func todayPages(s *web.Site) {
	s.HandleStaff("GET /find", find)
	s.HandleStaff("GET /complaint", complaint)
	s.HandleStaff("POST /complaint", judgeComplaint)
	s.HandleStaff("GET /queues", queues)
	s.HandleStaff("GET /queues/{kind}/{name}", queue)
	s.HandleStaff("GET /queues/hold", holdQuestion)
	s.HandleStaff("POST /queues/hold", holdQueue)
	s.HandleStaff("POST /queues/release", releaseQueue)
	s.HandleStaff("GET /messages/{id}", message)
	s.HandleStaff("GET /messages/{id}/text", textQuestion)
	s.HandleStaff("POST /messages/{id}/text", openText)
	s.HandleStaff("GET /confirm", confirm)
	s.HandleStaff("POST /confirm", act)
	s.HandleStaff("POST /retry", retry)
}

type todayPage struct {
	fixFrame
	Overview wire.Overview
	Verdict  string
	Bad      []wire.Finding
	Fine     []string
	Ages     []ageBar
	Reasons  []reason
	Chart    *chart
	Nodes    string
	Spare    string
}

// ageBar is how much waits for so long.
type ageBar struct {
	Name, Link, Width string
	Messages          int64
}

type reason struct {
	wire.Reason
	Means string
}

// Dashboard serves the staff home page.
func Dashboard(v *web.Request) error {
	o, err := v.API.Overview(v.Ctx)
	if err != nil {
		return err
	}
	p := &todayPage{fixFrame: fixFrame{web.Frame{Title: "Dashboard", Current: "today", At: o.At}}, Overview: o, Ages: ageBars(o.Waiting.Ages), Chart: newChart(&o.Flow, v.Site.Zone)}
	bad, look := 0, 0
	for _, f := range o.Checks {
		switch f.Verdict {
		case wire.Bad:
			bad++
		case wire.Warn:
			look++
		default:
			p.Fine = append(p.Fine, web.CheckLabel(f.Name))
			continue
		}
		p.Bad = append(p.Bad, f)
	}
	p.Verdict = verdictOf(bad, look)
	for _, r := range o.Reasons {
		p.Reasons = append(p.Reasons, reason{r, whyWords[r.Name]})
	}
	p.Nodes, p.Spare = nodesOf(o.Members)
	return v.Render("today", p)
}

// whyWords say why mail waits.
var whyWords = map[string]string{
	wire.WaitsHeld:    "On hold or suspended",
	wire.WaitsRefused: "Server rejects all mail",
	wire.WaitsOffline: "Customer offline",
	wire.WaitsTimeout: "Connection timed out",
	wire.WaitsClosed:  "Connection refused",
	wire.WaitsLater:   "Deferred by server (4xx)",
	wire.WaitsDenied:  "Rejected by server (5xx)",
	wire.WaitsFailing: "Server unreachable",
	wire.WaitsPushing: "Delivery in progress",
	wire.WaitsMailbox: "Stored in mailbox",
	wire.WaitsTurn:    "Next attempt due",
}

var small = []string{"no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve"}

// count writes a small number as a word.
func count(n int) string {
	if n < len(small) {
		return small[n]
	}
	return fmt.Sprint(n)
}

func capital(s string) string { return strings.ToUpper(s[:min(len(s), 1)]) + s[min(len(s), 1):] }

func verdictOf(bad, look int) string {
	counted := func(n int, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprintf("%d %s", n, noun)
	}
	switch {
	case bad > 0 && look > 0:
		return counted(bad, "error") + ", " + counted(look, "warning")
	case bad > 0:
		return counted(bad, "error")
	case look > 0:
		return "Mail is flowing, " + counted(look, "warning")
	}
	return "All checks passed"
}

// ageBars draws how long mail has waited; the longest bar is that with the most.
func ageBars(ages wire.Buckets) (out []ageBar) {
	most := int64(1)
	for _, n := range ages {
		most = max(most, n)
	}
	from := ""
	for i, n := range ages {
		bar := ageBar{Name: "older", Messages: n, Width: web.Percent(n, most)}
		q := url.Values{"by": {"message"}}
		if from != "" {
			q.Set("older", from)
		}
		if i < len(wire.Ages) {
			d := time.Duration(wire.Ages[i]) * time.Minute
			bar.Name = "up to " + web.Formatter{}.Age(d)
			from = fmt.Sprintf("%dm", wire.Ages[i])
			q.Set("younger", from)
		}
		bar.Link = "/queues?" + q.Encode()
		out = append(out, bar)
	}
	return out
}

// nodesOf says in a sentence how the nodes are, and how many may fail.
func nodesOf(members []wire.ClusterMember) (sentence, spare string) {
	ready, voters, there := 0, 0, 0
	for _, m := range members {
		if m.Ready {
			ready++
		}
		if m.Role == wire.RoleLeader || m.Role == wire.RoleVoter {
			voters++
			if m.Reachable {
				there++
			}
		}
	}
	all := fmt.Sprint(len(members)) + " nodes, "
	switch {
	case len(members) == 1 && ready == 1:
		return "One node, accepting mail", "No failover: senders retry while it is down"
	case len(members) == 1:
		return "One node, not accepting mail", ""
	case ready == len(members):
		all += "all accepting mail"
	default:
		all += fmt.Sprint(ready) + " accepting mail"
	}
	if may := there - (voters/2 + 1); may > 0 {
		return all, cmp.Or(map[int]string{1: "Tolerates 1 node failure", 2: "Tolerates 2 node failures"}[may], fmt.Sprintf("Tolerates %d node failures", may))
	}
	return all, "Cannot tolerate a node failure"
}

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

// registerMail registers the search, complaint, queue and message pages.
func registerMail(s *web.Site) {
	s.HandleStaff("GET /find", showSearch)
	s.HandleStaff("GET /complaint", showComplaintForm)
	s.HandleStaff("POST /complaint", traceComplaint)
	s.HandleStaff("GET /queues", showQueues)
	s.HandleStaff("GET /queues/{kind}/{name}", showQueue)
	s.HandleStaff("GET /queues/hold", showQueueHold)
	s.HandleStaff("POST /queues/hold", holdQueue)
	s.HandleStaff("POST /queues/release", releaseQueue)
	s.HandleStaff("GET /messages/{id}", showMessage)
	s.HandleStaff("GET /messages/{id}/text", confirmOpenContent)
	s.HandleStaff("POST /messages/{id}/text", showContent)
	s.HandleStaff("GET /confirm", showAction)
	s.HandleStaff("POST /confirm", applyAction)
	s.HandleStaff("POST /retry", retrySelection)
}

// dashboardPage is the template data of the staff home page.
type dashboardPage struct {
	fixFrame
	Overview       wire.Overview
	Verdict        string
	Problems       []wire.Finding
	Passed         []string
	Ages           []ageBar
	Reasons        []reasonRow
	Chart          *chart
	NowIn, NowOut  int64 // messages per minute
	FilterChart    *web.FilterChart
	Nodes          string
	FaultTolerance string
}

// ageBar is one bar of the histogram of queued messages by age.
type ageBar struct {
	Name, Link, Width string
	Messages          int64
}

// reasonRow is one reason why mail is queued, with its display text.
type reasonRow struct {
	wire.Reason
	Explanation string
}

// Dashboard serves the staff home page.
func Dashboard(req *web.Request) error {
	o, err := req.API.QuickOverview(req.Ctx)
	if err != nil {
		return err
	}
	p := &dashboardPage{fixFrame: fixFrame{web.Frame{Title: "Dashboard", Current: "dashboard", At: o.At}}, Overview: o, Ages: ageBars(o.Waiting.Ages)}
	if p.Chart, err = loadChart(req, &o.Flow); err != nil {
		return err
	}
	p.NowIn, p.NowOut = currentRate(o.Flow.In), currentRate(o.Flow.Out)
	errs, warnings := 0, 0
	for _, f := range o.Checks {
		switch f.Verdict {
		case wire.Bad:
			errs++
		case wire.Warn:
			warnings++
		default:
			p.Passed = append(p.Passed, web.CheckLabel(f.Name))
			continue
		}
		p.Problems = append(p.Problems, f)
	}
	p.Verdict = healthSummary(errs, warnings)
	for _, r := range o.Reasons {
		p.Reasons = append(p.Reasons, reasonRow{r, reasonLabels[r.Name]})
	}
	p.Nodes, p.FaultTolerance = clusterSummary(o.Members)
	p.FilterChart = req.FilterChart("")
	return req.Render("dashboard", p)
}

// reasonLabels maps the reasons why mail is queued to their display text.
var reasonLabels = map[string]string{
	wire.WaitsHeld:     "On hold or suspended",
	wire.WaitsRefused:  "Server rejects all mail",
	wire.WaitsOffline:  "Customer offline",
	wire.WaitsTimeout:  "Connection timed out",
	wire.WaitsClosed:   "Connection refused",
	wire.WaitsDeferred: "Deferred by server (4xx)",
	wire.WaitsDenied:   "Rejected by server (5xx)",
	wire.WaitsFailing:  "Server unreachable",
	wire.WaitsStorage:  "Cannot be read from the object store",
	wire.WaitsPushing:  "Delivery in progress",
	wire.WaitsMailbox:  "Stored in mailbox",
	wire.WaitsDue:      "Next attempt due",
}

var numberWords = []string{"no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve"}

// spellNumber writes a small number as a word.
func spellNumber(n int) string {
	if n < len(numberWords) {
		return numberWords[n]
	}
	return fmt.Sprint(n)
}

func capitalize(s string) string { return strings.ToUpper(s[:min(len(s), 1)]) + s[min(len(s), 1):] }

func healthSummary(errs, warnings int) string {
	pluralize := func(n int, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprintf("%d %s", n, noun)
	}
	switch {
	case errs > 0 && warnings > 0:
		return pluralize(errs, "error") + ", " + pluralize(warnings, "warning")
	case errs > 0:
		return pluralize(errs, "error")
	case warnings > 0:
		return "Mail is flowing, " + pluralize(warnings, "warning")
	}
	return "All checks passed"
}

// ageBars builds the histogram of queued messages by age. Widths are relative to the largest bucket.
func ageBars(ages wire.Buckets) (out []ageBar) {
	peak := int64(1)
	for _, n := range ages {
		peak = max(peak, n)
	}
	from := ""
	for i, n := range ages {
		bar := ageBar{Name: "older", Messages: n, Width: web.Percent(n, peak)}
		q := url.Values{"by": {"message"}, "state": {wire.StateQueued}}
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

// clusterSummary returns one phrase for the status of the nodes and one for the number of failures that the cluster
// tolerates.
func clusterSummary(members []wire.ClusterMember) (status, tolerance string) {
	ready, voters, reachable := 0, 0, 0
	for _, m := range members {
		if m.Ready {
			ready++
		}
		if m.Role == wire.RoleLeader || m.Role == wire.RoleVoter {
			voters++
			if m.Reachable {
				reachable++
			}
		}
	}
	text := fmt.Sprint(len(members)) + " nodes, "
	switch {
	case len(members) == 1 && ready == 1:
		return "One node, accepting mail", "No failover: senders retry while it is down"
	case len(members) == 1:
		return "One node, not accepting mail", ""
	case ready == len(members):
		text += "all accepting mail"
	default:
		text += fmt.Sprint(ready) + " accepting mail"
	}
	if tolerated := reachable - (voters/2 + 1); tolerated > 0 {
		return text, cmp.Or(map[int]string{1: "Tolerates 1 node failure", 2: "Tolerates 2 node failures"}[tolerated], fmt.Sprintf("Tolerates %d node failures", tolerated))
	}
	return text, "Cannot tolerate a node failure"
}

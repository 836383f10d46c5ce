package soak

import (
	"bytes"
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
)

// requirePrograms skips the test unless it runs as root and all required programs are installed.
func requirePrograms(t *testing.T) {
	for _, program := range []string{"postfix", "freeradius", "rspamd", "clamd"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed: run test/scripts/peers.sh, and have /usr/sbin in PATH", program)
		}
	}
	if exec.Command(external.Path(t, "exim"), "-C", "/dev/null", "-bV").Run() != nil {
		t.Skip("the unpacked Exim does not run: run test/scripts/peers.sh")
	}
	if os.Getuid() != 0 {
		t.Skip("Postfix and Exim run as root alone")
	}
}

// summary holds the data for the HTML report.
type summary struct {
	Seed      uint64
	Took      time.Duration
	Messages  int
	Fates     []string
	Kinds     []summaryRow // outcomes by message kind
	Customers []summaryRow
	Refusals  []rejectionCount
	Events    []string
	Faults    []string
}

// summaryRow counts the outcomes of a group of messages.
type summaryRow struct {
	Name   string
	All    int
	Fates  map[string]int
	Wait   time.Duration // median time from acceptance to arrival
	Twice  int
	Server string
	Line   string
}

// rejectionCount is a negative reply and the number of messages that received it.
type rejectionCount struct {
	Reply string
	Kinds string
	Times int
}

// report compares the ledger with the provider's history and returns the summary.
func (pr *provider) report() (*summary, error) {
	states, err := pr.historyByID()
	if err != nil {
		return nil, err
	}
	s := &summary{Seed: harness.Seed(), Took: pr.clock.weekDuration, Fates: []string{outcomeDelivered, outcomeQuarantined, outcomeRejected, outcomeBounced, outcomeNotSubmitted, outcomeQueued, outcomeMissing}}
	pr.ledger.withLock(func() {
		s.Messages, s.Faults, s.Events = len(pr.ledger.entries), pr.ledger.violations, pr.ledger.events
		kinds, customers, rejections := map[string]*tally{}, map[string]*tally{}, map[string]map[string]int{}
		for _, e := range pr.ledger.entries {
			state := states[e.id].State
			outcome := outcomeOf(e, state)
			if violation := checkOutcome(e, outcome, state); violation != "" {
				s.Faults = append(s.Faults, violation)
			}
			tallyFor(kinds, e.kind.name).add(e, outcome)
			if slices.Contains(inboundKinds, e.kind) {
				tallyFor(customers, e.customer.login).add(e, outcome)
			}
			if outcome == outcomeRejected {
				reply := normalizeRejection(e)
				if rejections[reply] == nil {
					rejections[reply] = map[string]int{}
				}
				rejections[reply][e.kind.name]++
			}
		}
		for _, k := range slices.Concat(inboundKinds, outboundKinds, []*messageKind{outbreakKind}) {
			s.Kinds = append(s.Kinds, tallyFor(kinds, k.name).row(k.name))
		}
		for _, c := range pr.customers {
			r := tallyFor(customers, c.login).row(c.login)
			r.Server, r.Line = c.serverKind, c.access
			s.Customers = append(s.Customers, r)
		}
		s.Refusals = sortRejections(rejections)
	})
	return s, nil
}

// tally accumulates the data for a summaryRow.
type tally struct {
	total, duplicates int
	outcomes          map[string]int
	latencies         []time.Duration
}

func tallyFor(tallies map[string]*tally, name string) *tally {
	if tallies[name] == nil {
		tallies[name] = &tally{outcomes: map[string]int{}}
	}
	return tallies[name]
}

func (t *tally) add(e *entry, outcome string) {
	t.total++
	t.outcomes[outcome]++
	if len(e.arrivals) > 0 && !e.acceptedAt.IsZero() {
		t.latencies = append(t.latencies, max(0, e.arrivals[0].Sub(e.acceptedAt)))
		t.duplicates += len(e.arrivals) - 1
	}
}

func (t *tally) row(name string) summaryRow {
	return summaryRow{Name: name, All: t.total, Fates: t.outcomes, Wait: median(t.latencies), Twice: t.duplicates}
}

var variablePartRE = regexp.MustCompile(`[0-9a-z]{12,}|\b\d+\.\d+\.\d+\.\d+(:\d+)?\b`)

// normalizeRejection returns e.rejection with addresses and IDs replaced by placeholders, so that replies can be
// grouped.
func normalizeRejection(e *entry) string {
	return variablePartRE.ReplaceAllString(strings.NewReplacer(e.to, "TO", e.from, "FROM", e.customer.domain(), "DOMAIN").Replace(e.rejection), "…")
}

func sortRejections(rejections map[string]map[string]int) (out []rejectionCount) {
	for reply, kinds := range rejections {
		r := rejectionCount{Reply: reply, Kinds: strings.Join(slices.Sorted(maps.Keys(kinds)), ", ")}
		for _, n := range kinds {
			r.Times += n
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b rejectionCount) int {
		return cmp.Or(cmp.Compare(b.Times, a.Times), cmp.Compare(a.Reply, b.Reply))
	})
	return out
}

// String formats the summary as plain text.
func (s *summary) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d messages, %d promises broken\n", s.Messages, len(s.Faults))
	for _, k := range slices.Concat(s.Kinds, s.Customers) {
		fmt.Fprintf(&b, "%-20s %5d  wait %8s twice %d %v %s %s\n", k.Name, k.All, k.Wait.Round(time.Millisecond), k.Twice, k.Fates, k.Server, k.Line)
	}
	for _, r := range s.Refusals {
		fmt.Fprintf(&b, "%5d × %s (%s)\n", r.Times, r.Reply, r.Kinds)
	}
	return b.String()
}

//go:embed week.html
var reportTemplate string

// write writes the HTML report to file. It does nothing if file is empty.
func (s *summary) write(file string) error {
	if file == "" {
		return nil
	}
	var b bytes.Buffer
	if err := template.Must(template.New("week").Parse(reportTemplate)).Execute(&b, s); err != nil {
		return err
	}
	logf("the page about the week is %s", file)
	return os.WriteFile(file, b.Bytes(), 0o644)
}

// Waited formats Wait for the report.
func (r summaryRow) Waited() string {
	switch {
	case r.Wait == 0:
		return ""
	case r.Wait < time.Second:
		return fmt.Sprintf("%d ms", r.Wait.Milliseconds())
	default:
		return fmt.Sprintf("%.1f s", r.Wait.Seconds())
	}
}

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

// missingHere skips where a program that lives in the box is not installed.
func missingHere(t *testing.T) {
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

// summary is what the page tells about the week.
type summary struct {
	Seed      uint64
	Took      time.Duration
	Messages  int
	Fates     []string
	Kinds     []row // what each kind of mail became
	Customers []row
	Refusals  []refusal
	Events    []string
	Faults    []string
}

// row counts what became of some messages.
type row struct {
	Name   string
	All    int
	Fates  map[string]int
	Wait   time.Duration // median, from the answer to the sender to the arrival
	Twice  int
	Server string
	Line   string
}

// refusal is one answer that senders got, and how often.
type refusal struct {
	Reply string
	Kinds string
	Times int
}

// report compares the book with what the provider knows.
func (h *house) report() (*summary, error) {
	states, err := h.states()
	if err != nil {
		return nil, err
	}
	s := &summary{Seed: harness.Seed(), Took: h.pace.took, Fates: []string{arrived, quarantined, refused, returned, kept, waits, missing}}
	h.book.with(func() {
		s.Messages, s.Faults, s.Events = len(h.book.items), h.book.faults, h.book.events
		kinds, customers, refusals := map[string]*tally{}, map[string]*tally{}, map[string]map[string]int{}
		for _, i := range h.book.items {
			state := states[i.id].State
			became := fate(i, state)
			if f := judge(i, became, state); f != "" {
				s.Faults = append(s.Faults, f)
			}
			of(kinds, i.kind.name).add(i, became)
			if slices.Contains(fromWorld, i.kind) {
				of(customers, i.customer.login).add(i, became)
			}
			if became == refused {
				reply := plain(i)
				if refusals[reply] == nil {
					refusals[reply] = map[string]int{}
				}
				refusals[reply][i.kind.name]++
			}
		}
		for _, k := range slices.Concat(fromWorld, fromCustomers, []*kind{outbreak}) {
			s.Kinds = append(s.Kinds, of(kinds, k.name).row(k.name))
		}
		for _, c := range h.customers {
			r := of(customers, c.login).row(c.login)
			r.Server, r.Line = c.server, c.line
			s.Customers = append(s.Customers, r)
		}
		s.Refusals = sorted(refusals)
	})
	return s, nil
}

// tally collects what becomes a row.
type tally struct {
	all, twice int
	fates      map[string]int
	waits      []time.Duration
}

func of(all map[string]*tally, name string) *tally {
	if all[name] == nil {
		all[name] = &tally{fates: map[string]int{}}
	}
	return all[name]
}

func (t *tally) add(i *item, became string) {
	t.all++
	t.fates[became]++
	if len(i.came) > 0 && !i.taken.IsZero() {
		t.waits = append(t.waits, max(0, i.came[0].Sub(i.taken)))
		t.twice += len(i.came) - 1
	}
}

func (t *tally) row(name string) row {
	return row{Name: name, All: t.all, Fates: t.fates, Wait: median(t.waits), Twice: t.twice}
}

var varies = regexp.MustCompile(`[0-9a-z]{12,}|\b\d+\.\d+\.\d+\.\d+(:\d+)?\b`)

// plain is a refusal without what differs between two messages.
func plain(i *item) string {
	return varies.ReplaceAllString(strings.NewReplacer(i.to, "TO", i.from, "FROM", i.customer.domain(), "DOMAIN").Replace(i.refusal), "…")
}

func sorted(refusals map[string]map[string]int) (out []refusal) {
	for reply, kinds := range refusals {
		r := refusal{Reply: reply, Kinds: strings.Join(slices.Sorted(maps.Keys(kinds)), ", ")}
		for _, n := range kinds {
			r.Times += n
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b refusal) int {
		return cmp.Or(cmp.Compare(b.Times, a.Times), cmp.Compare(a.Reply, b.Reply))
	})
	return out
}

// String is the summary for a terminal.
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
var page string

// write writes the page; an empty name: nobody wants it.
func (s *summary) write(file string) error {
	if file == "" {
		return nil
	}
	var b bytes.Buffer
	if err := template.Must(template.New("week").Parse(page)).Execute(&b, s); err != nil {
		return err
	}
	say("the page about the week is %s", file)
	return os.WriteFile(file, b.Bytes(), 0o644)
}

// Waited is the wait for people.
func (r row) Waited() string {
	switch {
	case r.Wait == 0:
		return ""
	case r.Wait < time.Second:
		return fmt.Sprintf("%d ms", r.Wait.Milliseconds())
	default:
		return fmt.Sprintf("%.1f s", r.Wait.Seconds())
	}
}

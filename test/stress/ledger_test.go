package stress

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// newCustomers makes n customers, all off, and their accounts.
func newCustomers(t testing.TB, s *server, l *harness.Ledger, n int) []*harness.Customer {
	t.Helper()
	var out []*harness.Customer
	for i := range n {
		c := harness.NewCustomer(l, i, harness.FreeAddr(t, "127.0.0.1"))
		s.AddAccount(wire.Account{Login: c.Login, Route: c.Addr})
		t.Cleanup(c.Close)
		out = append(out, c)
	}
	return out
}

func startCustomer(t testing.TB, c *harness.Customer) {
	t.Helper()
	if err := c.Start(); err != nil {
		t.Error(err)
	}
}

func toggleCustomers(t testing.TB, customers []*harness.Customer, r *rand.Rand, stop chan struct{}) {
	if err := harness.ToggleCustomers(customers, r, stop); err != nil {
		t.Error(err)
	}
}

// waitForMoreAcks waits until n messages more are acknowledged.
func waitForMoreAcks(t testing.TB, l *harness.Ledger, n int, phase string) {
	t.Helper()
	n += l.Acked()
	harness.Until(t, "mail is taken in "+phase, func() bool { return l.Acked() >= n })
}

// reportTimeout is how long a session tries to have its results recorded
// (delivery/session/reporter.go, reportPatience).
const reportTimeout = time.Minute

// explainDuplicate explains a copy too many: the server ended before it had recorded that the first
// one was sent. That takes a moment; on a full disk the result waits for room, until the
// server ends or gives it up.
func (s *server) explainDuplicate(c, next harness.Delivery) string {
	last := next.At
	if !s.diskFull && c.RecordedAt.Before(last) {
		last = c.RecordedAt
	}
	for _, exitedAt := range s.exitTimes {
		// Not before the connection began: what was sent before an end may be read after it.
		if !exitedAt.Before(c.Conn.OpenedAt) && !exitedAt.After(last) {
			return "the server ended"
		}
	}
	if s.diskFull && next.At.Sub(c.At) > reportTimeout {
		return "no room for the result"
	}
	return ""
}

func TestDuplicateNeedsAReason(t *testing.T) {
	for name, c := range map[string]struct {
		diskFull     bool
		exited, next time.Duration // after the first copy
		reason       string
	}{
		"killed at once":                     {false, time.Second, 2 * time.Second, "the server ended"},
		"killed when it was read":            {false, -time.Second, 2 * time.Second, "the server ended"},
		"killed afterwards":                  {false, 3 * time.Second, 2 * time.Second, ""},
		"killed when it was surely recorded": {false, 40 * time.Second, 50 * time.Second, ""},
		"killed while the disk was full":     {true, 40 * time.Second, 50 * time.Second, "the server ended"},
		"not killed, and the disk is full":   {true, time.Hour, 50 * time.Second, ""},
		"given up":                           {true, time.Hour, 70 * time.Second, "no room for the result"},
	} {
		at := time.Now()
		s := &server{diskFull: c.diskFull, exitTimes: []time.Time{at.Add(-time.Hour), at.Add(c.exited)}}
		conn := &harness.CustomerConn{OpenedAt: at.Add(-time.Minute)}
		if reason := s.explainDuplicate(harness.Delivery{At: at, Conn: conn, RecordedAt: at.Add(harness.SettleWindow)}, harness.Delivery{At: at.Add(c.next)}); reason != c.reason {
			t.Errorf("%s: %q, want %q", name, reason, c.reason)
		}
	}
}

// logLinesFor is what the server said of the messages whose IDs a fault names in brackets.
func (s *server) logLinesFor(violation string) string {
	var b strings.Builder
	for _, id := range regexp.MustCompile(`\(([0-9A-Z]{13})\)`).FindAllStringSubmatch(violation, -1) {
		for line := range strings.Lines(s.FullLog()) {
			if strings.Contains(line, id[1]) {
				b.WriteString(line)
			}
		}
	}
	return b.String()
}

// audit compares what was promised with what came, when all queues are empty.
func audit(t testing.TB, l *harness.Ledger, s *server) {
	t.Helper()
	for _, p := range s.Processes() {
		if at := p.FailedAt(); !at.IsZero() {
			s.exitTimes = append(s.exitTimes, at)
		}
	}
	a := l.Audit(s.explainDuplicate)
	for _, f := range a.Violations[:min(20, len(a.Violations))] {
		t.Errorf("%s\n%s", f, s.logLinesFor(f))
	}
	if len(a.Violations) > 20 {
		t.Errorf("and %d faults more", len(a.Violations)-20)
	}
	t.Logf("seed %d: %s; replies %v", harness.Seed(), a, l.Replies())
}

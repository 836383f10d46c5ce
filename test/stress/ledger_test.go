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

// newCustomers creates n customers and their accounts. Their servers are not started.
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

// waitForMoreAcks waits until n more messages have been acknowledged.
func waitForMoreAcks(t testing.TB, l *harness.Ledger, n int, phase string) {
	t.Helper()
	n += l.Acked()
	harness.Until(t, "mail is taken in "+phase, func() bool { return l.Acked() >= n })
}

// reportTimeout is how long a delivery session retries recording its results. It matches reportRetryBudget in
// delivery/session/reporter.go.
const reportTimeout = time.Minute

// explainDuplicate returns why the delivery c may legitimately have been repeated as next, or "" if there is no
// reason. A duplicate is legitimate if the server exited before it recorded c. Recording normally takes only a
// moment. On a full disk it waits for space, until the server exits or the report times out.
func (s *server) explainDuplicate(c, next harness.Delivery) string {
	last := next.At
	if !s.diskFull && c.SettleDeadline.Before(last) {
		last = c.SettleDeadline
	}
	for _, exitedAt := range s.exitTimes {
		// Compare with the start of the connection, because data sent before the exit may be read after it.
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
		exited, next time.Duration // relative to the first delivery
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
		if reason := s.explainDuplicate(harness.Delivery{At: at, Conn: conn, SettleDeadline: at.Add(harness.SettleWindow)}, harness.Delivery{At: at.Add(c.next)}); reason != c.reason {
			t.Errorf("%s: %q, want %q", name, reason, c.reason)
		}
	}
}

// logLinesFor returns the server's log lines about the message IDs that appear in parentheses in a violation.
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

// audit compares the acknowledged messages with the delivered ones. All queues must be empty.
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

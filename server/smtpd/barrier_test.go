package smtpd

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/relay"
)

// A lagging node must not permanently reject mail for a domain that it has not yet replicated.
func TestLaggingNodeDoesNotRejectPermanently(t *testing.T) {
	for _, c := range []struct {
		name           string
		emptyDirectory bool
		barrierErr     error // returned by Barrier; if nil, the node catches up
		to             string
		want           string
	}{
		{"it catches up", false, nil, "info@customer.example", "250"},
		{"it had nothing at all, and catches up", true, nil, "info@customer.example", "250"},
		{"it catches up, and the domain is unknown", false, nil, "info@elsewhere.example", "554 5.7.1"},
		{"it is cut off", false, errors.New("no majority"), "info@customer.example", "451 4.3.0"},
		{"it is partitioned, and the domain is unknown", false, errors.New("no majority"), "info@elsewhere.example", "451 4.3.0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			f.lagging, f.emptyDirectory = true, c.emptyDirectory
			f.barrier = func(context.Context) error {
				f.mu.Lock()
				defer f.mu.Unlock()
				f.lagging = c.barrierErr != nil
				return c.barrierErr
			}
			f.serve()
			transcript := f.dialogue("EHLO a\nMAIL FROM:<anna@world.example>\nRCPT TO:<" + c.to + ">\nQUIT")
			lines := strings.Split(strings.TrimSpace(transcript), "\n")
			if got := lines[len(lines)-2]; !strings.HasPrefix(got, c.want) {
				t.Errorf("%s was answered %q", c.to, got)
			}
		})
	}
}

// A server that has lost its disk starts with an empty directory. Customers' mail must not bounce before the
// operator notices.
func TestEmptyDirectoryDefersMail(t *testing.T) {
	f := newFixture(t)
	f.lagging, f.emptyDirectory = true, true
	f.serve()
	transcript := f.dialogue("EHLO a\nMAIL FROM:<anna@world.example>\nRCPT TO:<info@customer.example>\nQUIT")
	if !strings.Contains(transcript, "451 4.3.0 <info@customer.example>: no customers are configured yet") {
		t.Error(transcript)
	}
}

// laggingChecker recognizes jansen's server only after the node has caught up.
type laggingChecker struct {
	allowAllChecker
	f *fixture
}

func (l laggingChecker) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	if l.f.lagging {
		return relay.Client{}, false, nil
	}
	return l.allowAllChecker.LookupClient(a)
}

func (l laggingChecker) LookupExclusiveClient(a netip.Addr) (relay.Client, bool, error) {
	return l.LookupClient(a)
}

// Mail from a customer's server that was just registered through another node must not bounce.
func TestLaggingNodeDoesNotRejectNewRelayClient(t *testing.T) {
	const mxAddr = "127.0.0.1:0"
	for _, c := range []struct {
		name           string
		listen         string
		emptyDirectory bool   // a single node that has lost its data
		barrierErr     error  // returned by Barrier; if nil, the node catches up
		mail           string // expected reply to MAIL
		rcpt           string // expected reply to RCPT
	}{
		{"it catches up", "localhost:0", false, nil, "250", "250"},
		{"it is cut off", "localhost:0", false, errors.New("no majority"), "451 4.3.0", "503"},
		{"it knows no accounts", "localhost:0", true, nil, "451 4.3.0", "503"},
		{"the listener also serves unauthenticated clients", mxAddr, false, nil, "250", "451 4.3.0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			f.lagging, f.emptyDirectory = true, c.emptyDirectory
			if !c.emptyDirectory {
				f.barrier = func(context.Context) error {
					f.mu.Lock()
					defer f.mu.Unlock()
					f.lagging = c.barrierErr != nil
					return c.barrierErr
				}
			}
			f.beforeListen = func(s *Server) {
				s.deps.Outbound = laggingChecker{f: f}
				check(t, s.AddRelay(RelayConfig{Listen: []string{c.listen}, MaxMessage: 1 << 20}))
			}
			f.cfg.Listen = []string{mxAddr}
			f.serve()
			transcript := f.dialogueWith(f.dialAt(len(f.srv.Addrs())-1), "EHLO office\nMAIL FROM:<a@customer.example>\nRCPT TO:<x@else.example>\nQUIT")
			lines := strings.Split(strings.TrimSpace(transcript), "\n")
			if n := len(lines); !strings.HasPrefix(lines[n-3], c.mail) || !strings.HasPrefix(lines[n-2], c.rcpt) {
				t.Errorf("it was answered\n%s", transcript)
			}
		})
	}
}

package smtpd

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/relay"
)

// A node that is behind the others does not know of a domain yet: it refuses no mail
// for it for good.
func TestANodeThatIsBehindRefusesNobodyForGood(t *testing.T) {
	for _, c := range []struct {
		story string
		blank bool
		fresh error // what Fresh returns, after it has caught up if that is nil
		to    string
		want  string
	}{
		{"it catches up", false, nil, "info@customer.example", "250"},
		{"it had nothing at all, and catches up", true, nil, "info@customer.example", "250"},
		{"it catches up, and the domain is nobody's", false, nil, "info@elsewhere.example", "554 5.7.1"},
		{"it is cut off", false, errors.New("no majority"), "info@customer.example", "451 4.3.0"},
		{"it is cut off, and the domain is nobody's", false, errors.New("no majority"), "info@elsewhere.example", "451 4.3.0"},
	} {
		t.Run(c.story, func(t *testing.T) {
			w := newWorld(t)
			w.behind, w.blank = true, c.blank
			w.fresh = func(context.Context) error {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.behind = c.fresh != nil
				return c.fresh
			}
			w.serve()
			said := w.dialogue("EHLO a\nMAIL FROM:<anna@world.example>\nRCPT TO:<" + c.to + ">\nQUIT")
			lines := strings.Split(strings.TrimSpace(said), "\n")
			if got := lines[len(lines)-2]; !strings.HasPrefix(got, c.want) {
				t.Errorf("%s was answered %q", c.to, got)
			}
		})
	}
}

// A server whose disk was lost begins with an empty directory: the customers' mail must
// not be returned to its senders until somebody sees that.
func TestAServerThatKnowsNobodyRefusesNothingForGood(t *testing.T) {
	w := newWorld(t)
	w.behind, w.blank = true, true
	w.serve()
	said := w.dialogue("EHLO a\nMAIL FROM:<anna@world.example>\nRCPT TO:<info@customer.example>\nQUIT")
	if !strings.Contains(said, "451 4.3.0 <info@customer.example>: no customers are configured yet") {
		t.Error(said)
	}
}

// late is a relay that knows jansen's server only when the node has caught up.
type late struct {
	jansens
	w *world
}

func (l late) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	if l.w.behind {
		return relay.Client{}, false, nil
	}
	return l.jansens.LookupClient(a)
}

// A customer's server was registered a moment ago on another node: his mail is not returned because
// this one has not heard of it.
func TestANodeThatIsBehindRefusesNoCustomersServerForGood(t *testing.T) {
	const edge = "127.0.0.1:0"
	for _, c := range []struct {
		story  string
		listen string
		blank  bool   // the node has lost its data, and is alone
		fresh  error  // as above
		mail   string // the answers to MAIL
		rcpt   string // and RCPT
	}{
		{"it catches up", "localhost:0", false, nil, "250", "250"},
		{"it is cut off", "localhost:0", false, errors.New("no majority"), "451 4.3.0", "503"},
		{"it knows nobody at all", "localhost:0", true, nil, "451 4.3.0", "503"},
		{"strangers come there as well", edge, false, nil, "250", "451 4.3.0"},
	} {
		t.Run(c.story, func(t *testing.T) {
			w := newWorld(t)
			w.behind, w.blank = true, c.blank
			if !c.blank {
				w.fresh = func(context.Context) error {
					w.mu.Lock()
					defer w.mu.Unlock()
					w.behind = c.fresh != nil
					return c.fresh
				}
			}
			w.made = func(s *Server) {
				s.deps.Relay = late{w: w}
				check(t, s.OpenRelay(RelayConfig{Listen: []string{c.listen}, MaxMessage: 1 << 20}))
			}
			w.cfg.Listen = []string{edge}
			w.serve()
			said := w.dialogueWith(w.dialAt(len(w.srv.Addrs())-1), "EHLO office\nMAIL FROM:<a@customer.example>\nRCPT TO:<x@else.example>\nQUIT")
			lines := strings.Split(strings.TrimSpace(said), "\n")
			if n := len(lines); !strings.HasPrefix(lines[n-3], c.mail) || !strings.HasPrefix(lines[n-2], c.rcpt) {
				t.Errorf("it was answered\n%s", said)
			}
		})
	}
}

package host

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// recordingNet records the dialed addresses and connects only to 192.0.2.1.
type recordingNet struct {
	Net
	dialed []string
}

func (n *recordingNet) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	if n.dialed = append(n.dialed, address); address != "192.0.2.1:3310" {
		return nil, errors.New("connection refused")
	}
	c, _ := net.Pipe()
	return c, nil
}

func TestDialledNamesGoToTheConfiguredResolverBeforeTheSystem(t *testing.T) {
	system := startNameServer(t, func(_ string, q dns.Question, _ *dns.Msg) { t.Errorf("the system was asked for %s", q.Name) })
	configured := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		switch {
		case q.Qtype != dns.TypeA, q.Name == "clamd.container.example.":
		case q.Name == "split.example.":
			m.Answer = append(m.Answer, parseRR(t, q.Name+" 60 A 192.0.2.2"))
		default:
			m.Answer = append(m.Answer, parseRR(t, q.Name+" 60 A 192.0.2.1"))
		}
	})
	for name, want := range map[string]string{
		"clamd.example":           "192.0.2.1",
		"clamd.container.example": "clamd.container.example",
		"split.example":           "192.0.2.2 split.example",
		"mail.inside.example":     "mail.inside.example", // in the hosts file
		"clamd":                   "clamd",
		"192.0.2.9":               "192.0.2.9",
	} {
		n := &recordingNet{}
		h := Host{Net: n, DNS: system}.WithResolver(configured)
		_, _ = h.Net.Dial(t.Context(), "tcp", netip.Addr{}, name+":3310")
		if got := strings.ReplaceAll(strings.Join(n.dialed, " "), ":3310", ""); got != want || h.DNS != DNS(configured) {
			t.Errorf("%s: dialled %q, want %q", name, got, want)
		}
	}
}

package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/miekg/dns"

	"bsmtpd/host"
	"bsmtpd/mail/tlspolicy"
	"bsmtpd/node/config"
)

// forbiddenDNS replaces the system resolver, which delivery must not use. Any query fails the test.
type forbiddenDNS struct{ t *testing.T }

var _ host.DNS = forbiddenDNS{}

func (d forbiddenDNS) fail() error {
	d.t.Error("the machine's name servers were asked")
	return errors.New("nobody is to ask here")
}

func (d forbiddenDNS) MX(context.Context, string) ([]*net.MX, bool, error) {
	return nil, false, d.fail()
}
func (d forbiddenDNS) Addrs(context.Context, string) ([]netip.Addr, bool, error) {
	return nil, false, d.fail()
}
func (d forbiddenDNS) TXT(context.Context, string) ([]string, error)     { return nil, d.fail() }
func (d forbiddenDNS) PTR(context.Context, netip.Addr) ([]string, error) { return nil, d.fail() }

// DANE requires the local resolver that delivery.resolver names. With any other resolver no TLSA record counts as
// signed, so mail would be delivered to a server with the wrong certificate.
func TestTLSPoliciesUseTheDeliveryResolver(t *testing.T) {
	var mu sync.Mutex
	var queried []string
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		mu.Lock()
		queried = append(queried, q.Question[0].Name)
		mu.Unlock()
		m := new(dns.Msg).SetRcode(q, dns.RcodeNameError)
		m.AuthenticatedData, m.RecursionAvailable = true, true
		w.WriteMsg(m)
	})}
	go server.ActivateAndServe()
	defer server.Shutdown()

	h := host.System()
	conf, err := config.Load(config.Options{FS: h.FS, DataDir: t.TempDir(), Flags: map[string]string{"smtpd.listen": "127.0.0.1:0", "relay.listen": "127.0.0.1:0",
		"api.address": "", "login.radius.listen": "", "delivery.resolver": socket.LocalAddr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	h.DNS = forbiddenDNS{t}
	n, err := New(Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(n.closeListeners(), n.cluster.Close()); err != nil {
			t.Error(err)
		}
	}()
	if _, err := n.tlsPolicies.Resolve(t.Context(), tlspolicy.MXHost{Domain: "world.example", Host: "mx.world.example", Port: 25, MXSigned: true, AddrSigned: true}); err != nil {
		t.Error(err)
	}
	mu.Lock()
	defer mu.Unlock()
	for _, name := range []string{"_25._tcp.mx.world.example.", "_mta-sts.world.example."} {
		if !slices.Contains(queried, name) {
			t.Errorf("no query for %s; got %q", name, queried)
		}
	}
}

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

// unasked is the machine's DNS, which is to hear nothing of where mail goes.
type unasked struct{ t *testing.T }

var _ host.DNS = unasked{}

func (u unasked) no() error {
	u.t.Error("the machine's name servers were asked")
	return errors.New("nobody is to ask here")
}

func (u unasked) MX(context.Context, string) ([]*net.MX, bool, error) { return nil, false, u.no() }
func (u unasked) Addrs(context.Context, string) ([]netip.Addr, bool, error) {
	return nil, false, u.no()
}
func (u unasked) TXT(context.Context, string) ([]string, error)     { return nil, u.no() }
func (u unasked) PTR(context.Context, netip.Addr) ([]string, error) { return nil, u.no() }

// DANE needs a resolver on this machine, and delivery.resolver names it: another one says of no key
// that it is signed, and a server that shows the wrong certificate would get mail.
func TestHowMailTravelsIsAskedWhereItGoes(t *testing.T) {
	var mu sync.Mutex
	var asked []string
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		mu.Lock()
		asked = append(asked, q.Question[0].Name)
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
	h.DNS = unasked{t}
	n, err := New(Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(n.close(), n.cluster.Close()); err != nil {
			t.Error(err)
		}
	}()
	if _, err := n.policies.Resolve(t.Context(), tlspolicy.Server{Domain: "world.example", Host: "mx.world.example", Port: 25, MXSigned: true, AddrSigned: true}); err != nil {
		t.Error(err)
	}
	mu.Lock()
	defer mu.Unlock()
	for _, name := range []string{"_25._tcp.mx.world.example.", "_mta-sts.world.example."} {
		if !slices.Contains(asked, name) {
			t.Errorf("nobody has asked for %s, but for %q", name, asked)
		}
	}
}

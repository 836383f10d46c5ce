package filter

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	"bsmtpd/host"
)

// The system resolver may be slow or distant, and scanning waits for the lookup.
func TestReverseNameUsesConfiguredResolver(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	records := map[uint16]string{dns.TypePTR: "7.2.0.192.in-addr.arpa. 60 IN PTR mail.shop.example.", dns.TypeA: "mail.shop.example. 60 IN A 192.0.2.7"}
	up, done := make(chan struct{}), make(chan struct{})
	s := &dns.Server{PacketConn: c, NotifyStartedFunc: func() { close(up) }, Handler: dns.HandlerFunc(func(rw dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		if record := records[q.Question[0].Qtype]; record != "" {
			rr, err := dns.NewRR(record)
			if err != nil {
				panic(err)
			}
			m.Answer = []dns.RR{rr}
		}
		rw.WriteMsg(m)
	})}
	go func() { s.ActivateAndServe(); close(done) }()
	<-up
	defer func() { s.Shutdown(); <-done }()

	f, _ := newWarmFilter(t) // its system resolver has no PTR records
	cfg := f.config.Load().Config
	cfg.Probe.Resolver = []string{c.LocalAddr().String()}
	if err := f.SetConfig(cfg); err != nil {
		t.Fatal(err)
	}
	if name := f.Begin(sampleClient).reverseName(t.Context()); name != "mail.shop.example" {
		t.Errorf("the client is called %q", name)
	}
}

// confirmingDNS has one PTR record, and resolves every name to the client.
type confirmingDNS struct {
	host.DNS
	name   string
	client netip.Addr
}

func (d confirmingDNS) PTR(context.Context, netip.Addr) ([]string, error) {
	return []string{d.name + "."}, nil
}

func (d confirmingDNS) Addrs(context.Context, string) ([]netip.Addr, bool, error) {
	return []netip.Addr{d.client}, false, nil
}

// Milters receive the name as "name [address]", and some build a Received header from it.
func TestReverseNameMustBeAHostname(t *testing.T) {
	client := netip.MustParseAddr("192.0.2.7")
	for name, want := range map[string]string{
		"Mail_1.shop.example":                    "Mail_1.shop.example",
		"localhost [127.0.0.1]) (x.shop.example": "",
		"anna@bank.example;.shop.example":        "",
	} {
		d := &senderDNS{dns: confirmingDNS{name: name, client: client}}
		if got := d.lookupReverse(t.Context(), client).Name; got != want {
			t.Errorf("PTR %q: the client is called %q, want %q", name, got, want)
		}
	}
}

package host

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"
)

// startNameServer starts a name server on loopback and returns a resolver whose resolv.conf points to it.
func startNameServer(t *testing.T, handler func(network string, q dns.Question, m *dns.Msg)) *resolver {
	t.Helper()
	udp, tcp := listenUDPAndTCP(t)
	serve := func(network string, s *dns.Server) {
		s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			m := new(dns.Msg).SetReply(q)
			m.RecursionAvailable = true
			handler(network, q.Question[0], m)
			if len(m.Question) > 0 { // the handler clears Question to simulate packet loss
				w.WriteMsg(m)
			}
		})
		up, done := make(chan struct{}), make(chan struct{})
		s.NotifyStartedFunc = func() { close(up) }
		go func() { s.ActivateAndServe(); close(done) }()
		<-up
		t.Cleanup(func() { s.Shutdown(); <-done })
	}
	serve("udp", &dns.Server{PacketConn: udp})
	serve("tcp", &dns.Server{Listener: tcp})
	dir := t.TempDir()
	r := &resolver{files: resolverFiles{confPath: filepath.Join(dir, "resolv.conf"), hostsPath: filepath.Join(dir, "hosts")}, cache: newDNSCache()}
	_, r.port, _ = net.SplitHostPort(udp.LocalAddr().String())
	for path, text := range map[string]string{
		r.files.confPath:  "nameserver 127.0.0.1\nsearch corp.example\noptions timeout:30 attempts:1 ndots:5\n",
		r.files.hostsPath: "192.0.2.7 Mail.Inside.Example mail # the old one\n2001:db8::7 mail\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// listenUDPAndTCP listens on the same free port with UDP and TCP.
func listenUDPAndTCP(t *testing.T) (net.PacketConn, net.Listener) {
	t.Helper()
	for range 100 {
		udp, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if tcp, err := net.Listen("tcp", udp.LocalAddr().String()); err == nil {
			return udp, tcp
		}
		udp.Close()
	}
	t.Fatal("no port is free for UDP and TCP")
	return nil, nil
}

func parseRR(t *testing.T, text string) dns.RR {
	rr, err := dns.NewRR(text)
	if err != nil {
		t.Error(err)
	}
	return rr
}

func TestServerFailureIsTemporary(t *testing.T) {
	for _, code := range []int{dns.RcodeServerFailure, dns.RcodeRefused} {
		r := startNameServer(t, func(_ string, _ dns.Question, m *dns.Msg) { m.Rcode = code })
		if _, _, err := r.MX(context.Background(), "customer.example"); err == nil || IsNotFound(err) {
			t.Errorf("%s for MX: %v", dns.RcodeToString[code], err)
		}
	}
}

// The test's resolv.conf allows one attempt of 30 seconds. A lost packet must not cost that much time.
func TestLostQueryIsRetriedEarly(t *testing.T) {
	var queries atomic.Int32
	r := startNameServer(t, func(_ string, _ dns.Question, m *dns.Msg) {
		if queries.Add(1) == 1 {
			m.Question = nil
			return
		}
		m.Answer = []dns.RR{parseRR(t, "customer.example. 300 IN MX 10 mail.customer.example.")}
	})
	if mx, _, err := r.MX(context.Background(), "customer.example"); err != nil || len(mx) != 1 {
		t.Errorf("%v, %v", mx, err)
	}
}

func TestAFailureOfOneFamilyIsNotFinal(t *testing.T) {
	for _, bad := range []uint16{dns.TypeA, dns.TypeAAAA} {
		r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
			if q.Qtype == bad {
				m.Rcode = dns.RcodeServerFailure
			}
		})
		if _, _, err := r.Addrs(context.Background(), "mx.customer.example"); err == nil || IsNotFound(err) {
			t.Errorf("%s failed, the other is empty: %v", dns.TypeToString[bad], err)
		}
	}
}

func TestAWildcardOfASearchDomainGetsNothing(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		if strings.HasSuffix(q.Name, ".corp.example.") {
			m.Answer = append(m.Answer, parseRR(t, q.Name+" 60 IN MX 10 mail.corp.example."), parseRR(t, q.Name+" 60 IN A 192.0.2.1"))
			return
		}
		m.Rcode = dns.RcodeNameError
	})
	for _, name := range []string{"typo.example", "typo"} {
		if mx, _, err := r.MX(context.Background(), name); !errors.Is(err, ErrNoName) || !IsNotFound(err) {
			t.Errorf("MX of %s: %v %v", name, mx, err)
		}
		if a, _, err := r.Addrs(context.Background(), name); !errors.Is(err, ErrNoName) {
			t.Errorf("addresses of %s: %v %v", name, a, err)
		}
	}
}

func TestWithoutHostsFile(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		if q.Qtype == dns.TypeA {
			m.Answer = append(m.Answer, parseRR(t, q.Name+" 60 IN A 192.0.2.1"))
		}
	})
	for want, d := range map[string]DNS{"192.0.2.7": r, "192.0.2.1": WithoutHostsFile(r)} {
		if got, _, err := d.Addrs(t.Context(), "mail.inside.example"); err != nil || len(got) != 1 || got[0].String() != want {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}

func TestNoRecordDiffersFromNoName(t *testing.T) {
	r := startNameServer(t, func(string, dns.Question, *dns.Msg) {})
	if _, _, err := r.MX(context.Background(), "customer.example"); !errors.Is(err, ErrNoRecord) || !IsNotFound(err) {
		t.Error(err)
	}
}

func TestAnAnswerTooLongForUDPComesByTCP(t *testing.T) {
	r := startNameServer(t, func(network string, q dns.Question, m *dns.Msg) {
		if network == "udp" {
			m.Truncated = true
			m.Answer = []dns.RR{parseRR(t, q.Name+" 60 IN MX 99 part.example.")}
			return
		}
		for i := range 60 {
			m.Answer = append(m.Answer, parseRR(t, fmt.Sprintf("%s 60 IN MX %d a-long-name-of-a-server-%d.example.", q.Name, 60-i, i)))
		}
	})
	mx, _, err := r.MX(context.Background(), "customer.example")
	if err != nil || len(mx) != 60 || mx[0].Pref != 1 || mx[59].Pref != 60 {
		t.Fatal(len(mx), err)
	}
}

func TestNullMX(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		m.Answer = []dns.RR{parseRR(t, q.Name+" 60 IN MX 0 .")}
	})
	if mx, _, err := r.MX(context.Background(), "customer.example"); err != nil || len(mx) != 1 || mx[0].Host != "." {
		t.Fatal(mx, err)
	}
}

func TestHostsFileNamesSkipDNS(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		t.Errorf("asked for %s", q.Name)
	})
	for name, want := range map[string]string{
		"mail":                "192.0.2.7 2001:db8::7",
		"MAIL.inside.example": "192.0.2.7",
		"localhost":           "127.0.0.1 ::1",
		"a.localhost.":        "127.0.0.1 ::1",
	} {
		list, _, err := r.Addrs(context.Background(), name)
		if got := strings.Trim(fmt.Sprint(list), "[]"); err != nil || got != want {
			t.Errorf("%s: %s %v", name, got, err)
		}
	}
}

func TestAnAliasIsFollowed(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		m.Answer = []dns.RR{parseRR(t, q.Name+" 60 IN CNAME real.example.")}
		if q.Qtype == dns.TypeA {
			m.Answer = append(m.Answer, parseRR(t, "other.example. 60 IN A 192.0.2.8"), parseRR(t, "real.example. 60 IN A 192.0.2.9"))
		}
	})
	if a, _, err := r.Addrs(context.Background(), "www.example"); err != nil || len(a) != 1 || a[0] != netip.MustParseAddr("192.0.2.9") {
		t.Fatal(a, err)
	}
}

func TestTLSAFollowsCNAME(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		m.AuthenticatedData = q.Qtype != dns.TypeA
		switch {
		case q.Qtype == dns.TypeTLSA && q.Name == "_25._tcp.mx.customer.example.":
			m.Answer = []dns.RR{parseRR(t, q.Name+" 60 IN CNAME keys.host.example."), parseRR(t, "keys.host.example. 60 IN TLSA 3 1 1 0a0b")}
		case q.Name == "mx.customer.example.":
			m.Answer = []dns.RR{parseRR(t, q.Name+" 60 IN CNAME mail.host.example.")}
			if q.Qtype == dns.TypeA {
				m.Answer = append(m.Answer, parseRR(t, "mail.host.example. 60 IN A 192.0.2.9"))
			}
		}
	})
	ctx := context.Background()
	keys, signed, err := r.TLSA(ctx, "_25._tcp.mx.customer.example")
	if err != nil || !signed || len(keys) != 1 || keys[0].Usage != 3 || string(keys[0].Data) != "\x0a\x0b" {
		t.Errorf("keys %v, signed %v, %v", keys, signed, err)
	}
	if name, signed, err := r.CNAME(ctx, "mx.customer.example"); name != "mail.host.example" || !signed || err != nil {
		t.Errorf("the alias leads to %q, signed %v, %v", name, signed, err)
	}
	if name, _, err := r.CNAME(ctx, "mail.host.example"); name != "mail.host.example" || err != nil {
		t.Errorf("no alias: %q, %v", name, err)
	}
}

func TestTXTRecordsHaveNoEscapes(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		m.Answer = []dns.RR{parseRR(t, q.Name+` 60 IN TXT "v=DMARC1;\009p=reject; \"a\" \\" "065 \195\169\255\000"`)}
	})
	want := "v=DMARC1;\tp=reject; \"a\" \\065 \u00e9\xff\x00"
	if got, err := r.TXT(t.Context(), "_dmarc.shop.example"); err != nil || len(got) != 1 || got[0] != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// SPF macros put the sender's local part into a name (RFC 7208 section 7.3).
func TestQueriesWithSpecialCharacters(t *testing.T) {
	r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
		wire := make([]byte, 255)
		dns.PackDomainName(q.Name, wire, 0, nil, false)
		header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}
		m.Answer = []dns.RR{&dns.RFC3597{Hdr: header, Rdata: hex.EncodeToString(wire[:1+wire[0]])}} // the first label
	})
	for c := byte(' '); c <= '~'; c++ {
		if c == '.' || c == '\\' {
			continue
		}
		label := "o" + string(c) + "brien"
		if got, err := r.TXT(t.Context(), label+".shop.example"); err != nil || len(got) != 1 || got[0] != label {
			t.Errorf("query for %q: the server saw %q, %v", label, got, err)
		}
	}
}

func TestNamesInAnswers(t *testing.T) {
	for published, want := range map[string]string{
		`o\'brien.shop.example.`:   "o'brien.shop.example.",
		`mail\ 1.shop.example.`:    "mail 1.shop.example.",
		`mail\.bank.example.`:      `mail\.bank.example.`,
		`a\013\010b.shop.example.`: `a\013\010b.shop.example.`,
		`a\\b.shop.example.`:       `a\\b.shop.example.`,
	} {
		r := startNameServer(t, func(_ string, q dns.Question, m *dns.Msg) {
			header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET}
			switch q.Qtype {
			case dns.TypeMX:
				m.Answer = []dns.RR{&dns.MX{Hdr: header, Mx: published}}
			case dns.TypePTR:
				m.Answer = []dns.RR{&dns.PTR{Hdr: header, Ptr: published}}
			default:
				header.Rrtype = dns.TypeCNAME
				m.Answer = []dns.RR{&dns.CNAME{Hdr: header, Target: published}}
			}
		})
		if mx, _, err := r.MX(t.Context(), "shop.example"); err != nil || mx[0].Host != want {
			t.Errorf("MX %s: %v, %v", published, mx, err)
		}
		if names, err := r.PTR(t.Context(), netip.MustParseAddr("192.0.2.1")); err != nil || names[0] != want {
			t.Errorf("PTR %s: %q, %v", published, names, err)
		}
		if target, _, err := r.CNAME(t.Context(), "alias.shop.example"); err != nil || target+"." != want {
			t.Errorf("CNAME %s: %q, %v", published, target, err)
		}
	}
}

// FuzzUnescape checks that unescape reverses the DNS library's escaping of a TXT string.
func FuzzUnescape(f *testing.F) {
	f.Add([]byte("a\\065\"\t1\xff\\"))
	f.Fuzz(func(t *testing.T, text []byte) {
		text = text[:min(len(text), 255)]
		data := append([]byte{byte(len(text))}, text...)
		rr, _, err := dns.UnpackRRWithHeader(dns.RR_Header{Rrtype: dns.TypeTXT, Rdlength: uint16(len(data))}, data, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := unescape(rr.(*dns.TXT).Txt[0]); got != string(text) {
			t.Errorf("got %q, want %q", got, text)
		}
	})
}

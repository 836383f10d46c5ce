package auth

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"
	"layeh.com/radius"
	"layeh.com/radius/rfc2865"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// radiusHandler answers an Access-Request. A nil reply drops the request, and sign adds a Message-Authenticator.
type radiusHandler func(p *radius.Packet) (reply *radius.Packet, sign bool)

// radiusNet is an in-memory network of RADIUS servers. Each write to a connection is one datagram.
type radiusNet struct {
	host.Net
	t        testing.TB
	handlers map[string]radiusHandler // by address
}

func (n *radiusNet) Dial(_ context.Context, network string, _ netip.Addr, address string) (net.Conn, error) {
	handler := n.handlers[address]
	if network != "udp" || handler == nil {
		return nil, fmt.Errorf("no server at %s %s", network, address)
	}
	client, server := net.Pipe()
	go n.serve(server, handler)
	return client, nil
}

// serve answers the requests on conn until the client closes it.
func (n *radiusNet) serve(conn net.Conn, handler radiusHandler) {
	defer conn.Close()
	buf := make([]byte, radius.MaxPacketLength)
	for {
		size, err := conn.Read(buf)
		if err != nil {
			return
		}
		request := buf[:size]
		p, err := radius.Parse(request, []byte("s3cret"))
		if err == nil {
			err = checkMessageAuthenticator(request, []byte("s3cret"), request, true)
		}
		if err != nil {
			n.t.Errorf("invalid request: %v", err)
			continue
		}
		reply, sign := handler(p)
		if reply == nil {
			continue
		}
		if sign {
			reply.Add(messageAuthenticator, make([]byte, 16))
			b, _ := reply.MarshalBinary() // still contains the request authenticator
			reply.Set(messageAuthenticator, signPacket(b, []byte("s3cret")))
		}
		if b, err := reply.Encode(); err == nil {
			conn.Write(b)
		}
	}
}

// startRadiusServer adds a server that answers Access-Requests with handler, and returns its address.
func (f *fixture) startRadiusServer(handler radiusHandler) string {
	address := fmt.Sprintf("192.0.2.%d:1812", 100+len(f.net.handlers))
	f.net.handlers[address] = handler
	return address
}

func (f *fixture) useRadius(servers ...RadiusServer) {
	f.cfg.Radius.Servers, f.cfg.Radius.Realm = servers, "@adsl"
	f.auth.SetConfig(f.cfg)
}

func defaultRadiusHandler(p *radius.Packet) (*radius.Packet, bool) {
	if rfc2865.UserName_GetString(p) == "jansen@adsl" && rfc2865.UserPassword_GetString(p) == "goed zo" {
		return p.Response(radius.CodeAccessAccept), true
	}
	return p.Response(radius.CodeAccessReject), true
}

func TestRadiusVerifiesAccountsWithoutLocalPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.putAccount("piet")
		f.setPassword("piet", "goed hier")
		f.cfg.Radius.RequireAuthenticator = true
		f.useRadius(RadiusServer{Address: f.startRadiusServer(defaultRadiusHandler), Secret: "s3cret"})
		f.wantLogin("jansen@provider.example", "goed zo", customerAddr, "jansen")
		f.wantLogin("jansen", "fout", customerAddr, "denied")
		f.wantLogin("jansen", strings.Repeat("x", 200), customerAddr, "denied")
		f.wantLogin("piet", "goed hier", customerAddr, "piet")
		f.wantLogin("piet", "goed zo", customerAddr, "denied") // piet has a local password, so RADIUS is not used
	})
}

// A missing or unauthenticated RADIUS response is a temporary failure, not a wrong password.
func TestASilentRadiusServerIsNoWrongPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := func(*radius.Packet) (*radius.Packet, bool) { return nil, false }
		forged := func(p *radius.Packet) (*radius.Packet, bool) {
			r := p.Response(radius.CodeAccessAccept)
			r.Secret = []byte("guessed")
			return r, false
		}
		unsigned := func(p *radius.Packet) (*radius.Packet, bool) { return p.Response(radius.CodeAccessAccept), false }
		for name, handler := range map[string]radiusHandler{"silent": silent, "forged": forged, "unsigned": unsigned} {
			f := newFixture(t)
			f.cfg.Radius.RequireAuthenticator = true
			f.useRadius(RadiusServer{Address: f.startRadiusServer(handler), Secret: "s3cret"})
			if got := f.tryLogin("jansen", "goed zo", customerAddr); !strings.HasPrefix(got, mail.Unavailable.String()) {
				t.Errorf("a %s server: %s", name, got)
			}
			if name == "unsigned" {
				f.cfg.Radius.RequireAuthenticator = false
				f.auth.SetConfig(f.cfg)
				f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
			}
		}
	})
}

func TestTheNextRadiusServerIsAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		requests := make(chan bool, 100)
		dead := f.startRadiusServer(func(*radius.Packet) (*radius.Packet, bool) { requests <- true; return nil, false })
		f.cfg.CacheTTL = 0
		f.useRadius(RadiusServer{Address: dead, Secret: "s3cret"}, RadiusServer{Address: f.startRadiusServer(defaultRadiusHandler), Secret: "s3cret"})
		start := time.Now()
		for range 5 {
			f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		}
		if waited, want := time.Since(start), 2*f.cfg.Radius.Timeout; waited != want {
			t.Errorf("the logins took %s, want %s", waited, want)
		}
		if n := len(requests); n != radiusTries {
			t.Errorf("the silent server was asked %d times, want it asked last after the first login", n)
		}
	})
}

// RADIUS servers lock a subscriber out after a few failures, and a mail client retries an old password all day.
func TestAccentedPasswordNeedsFewRequests(t *testing.T) {
	toWindows1252 := func(s string) string {
		s, err := charmap.Windows1252.NewEncoder().String(s)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	const right, wrong = "Zürich, 5 €", "Genève, 5 €"
	for serverEncoding, stored := range map[string]string{"UTF-8": right, "Windows": toWindows1252(right), "a Mac's letters": norm.NFD.String(right)} {
		var requests atomic.Int32
		f := newFixture(t)
		f.cfg.CacheTTL = 0
		f.useRadius(RadiusServer{Secret: "s3cret", Address: f.startRadiusServer(func(p *radius.Packet) (*radius.Packet, bool) {
			requests.Add(1)
			if rfc2865.UserPassword_GetString(p) == stored {
				return p.Response(radius.CodeAccessAccept), true
			}
			return p.Response(radius.CodeAccessReject), true
		})})
		for _, tc := range []struct {
			program string
			encode  func(string) string
		}{{"a telephone", strings.Clone}, {"an old Outlook", toWindows1252}, {"a Mac", norm.NFD.String}} {
			program, encode := tc.program, tc.encode
			if serverEncoding == "a Mac's letters" && program != "a Mac" {
				continue // a password stored decomposed matches only if it is sent decomposed
			}
			for try := range 2 {
				requests.Store(0)
				if _, err := f.auth.checkLogin(t.Context(), "jansen", encode(right), customerAddr); err != nil {
					t.Errorf("%s, with %s there: %v", program, serverEncoding, err)
				}
				if n := requests.Load(); n > 2 || try > 0 && n != 1 && serverEncoding != "a Mac's letters" {
					t.Errorf("%s, with %s there: a right password cost %d questions in round %d", program, serverEncoding, n, try)
				}
			}
			requests.Store(0)
			if _, err := f.auth.checkLogin(t.Context(), "jansen", encode(wrong+program), customerAddr); err == nil || requests.Load() > 2 {
				t.Errorf("%s, with %s there: a wrong password cost %d questions: %v", program, serverEncoding, requests.Load(), err)
			}
		}
	}
}

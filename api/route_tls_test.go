package api

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail/smtpclient"
)

// tlsNetwork adds a server with implicit TLS and a self-signed certificate on port 4650.
type tlsNetwork struct {
	*fakeNetwork
	l net.Listener
}

func (n tlsNetwork) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if !strings.HasSuffix(address, ":4650") {
		return n.fakeNetwork.Dial(ctx, network, local, address)
	}
	return net.Dial("tcp", n.l.Addr().String())
}

// newTLSFixture returns a healthy fixture with a tlsNetwork, and the pin of its server.
func newTLSFixture(t *testing.T) (*fixture, string) {
	fx := newHealthyFixture(t)
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	noError(t, err)
	leaf, err := x509.ParseCertificate(der)
	noError(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}})
	noError(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				io.WriteString(c, "220 mail.jansen.example\r\n")
				for lines := bufio.NewScanner(c); lines.Scan(); {
					io.WriteString(c, "250 ok\r\n")
				}
			}()
		}
	}()
	fx.server.deps.Host.Net = tlsNetwork{fakeNetwork: fx.net, l: l}
	fx.resetHandlers()
	return fx, smtpclient.PinOf(leaf)
}

func TestRouteTestAndExplainShowARouteThatWorks(t *testing.T) {
	fx, pin := newTLSFixture(t)
	const server = "smtps://192.0.2.10:4650"
	for route, want := range map[string]string{
		server:             server + "/pin=" + pin,
		server + "/verify": server + "/pin=" + pin,
		server + "/pin=" + strings.Repeat("0", 64): server + "/pin=" + pin,
		"smtps://user@192.0.2.10:4650":             "smtps://user@192.0.2.10:4650/pin=" + pin,
	} {
		for _, locale := range []string{"en", "nl"} {
			r, err := fx.admin.SetAccountRoute(fx.ctx(), "jansen", wire.RouteRequest{Route: route, DryRun: true, Locale: locale})
			noError(t, err)
			text := ""
			for _, c := range r.Checks {
				text += c.Found + " \n" + c.Advice + " \n"
			}
			if !strings.Contains(text, " "+want+" ") || r.Verdict == wire.Bad == (route == server) {
				t.Errorf("%s: %s:\n%s", route, r.Verdict, text)
			}
		}
		if route == server {
			continue
		}
		patchAccount(wire.AccountPatch{Route: &route})(fx)
		if e := fx.explain(); !strings.HasSuffix(e.Summary, "bsmtpd account route jansen "+want) {
			t.Errorf("%s: %s", route, e.Summary)
		}
		fx.wantCustomerText("port25", wire.Bad)
	}
	r, err := fx.admin.SetAccountRoute(fx.ctx(), "jansen", wire.RouteRequest{Route: server + "/pin=" + pin})
	if err != nil || !r.Taken || findCheck(t, fx.explain(), "port25").Verdict != wire.OK {
		t.Errorf("the suggested route does not work: %+v, %v", r, err)
	}
}

// Customers get no probe, so the cause comes from the last attempt.
func TestExplainFindsTheCauseInTheLastAttempt(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.clockOffset = time.Hour
	enqueueAged(time.Minute)(fx)
	fx.failAttempt("account/jansen", "535 5.7.8 login refused: bad credentials", 0)
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "nl", false, false)
	noError(t, err)
	if !strings.HasPrefix(e.Says, "Uw mailserver weigert onze gebruikersnaam") || !strings.HasSuffix(e.Summary, "--dry-run") {
		t.Errorf("%s\n%s", e.Says, e.Summary)
	}
}

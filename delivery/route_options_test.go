package delivery

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

// serveTLS starts m with implicit TLS on port 465 of the customer's address.
func (f *fixture) serveTLS(conf *tls.Config, m *fakeMX) *fakeMX {
	l, err := f.net.Listen("tcp", "192.0.2.10:465")
	if err != nil {
		f.t.Fatal(err)
	}
	m.t = f.t
	m.serve(tls.NewListener(l, conf))
	f.dir.servers = append(f.dir.servers, m)
	return m
}

// B32: Port 465 has implicit TLS, 25 has STARTTLS, 26 has no TLS, and 27 demands a client certificate.
func TestRouteOptionsDeliverOrDefer(t *testing.T) {
	for _, c := range []struct {
		route, password string
		cause           fault.Cause
	}{
		{"smtps://HOST", "", fault.None},
		{"smtps://user@HOST/pin=OTHER/pin=KEY", "secret", fault.None},
		{"user@HOST/pin=CERT", "secret", fault.None},
		{"HOST:27/cert=gateway", "", fault.None},
		{"user@HOST/pin=OTHER", "secret", fault.PinMismatch}, // OTHER is in the chain, but not the leaf
		{"smtps://user@HOST/pin=OTHER", "secret", fault.PinMismatch},
		{"user@HOST", "secret", fault.Unverified},
		{"HOST/verify/pin=KEY", "", fault.Unverified},
		{"user@HOST:26/pin=KEY", "secret", fault.NoStartTLS},
		{"HOST:26/cert=gateway", "", fault.NoStartTLS},
		{"smtps://HOST:26", "", fault.PlainPort},
		{"HOST:465", "", fault.TLSPort},
		{"HOST/cert=typo", "", fault.CertUnknown},
		{"HOST:27/require", "", fault.CertRefused},
		{"user@HOST/pin=KEY", "", fault.NoPassword},
		{"user@HOST:26/none", "secret", fault.NoAuth},
		{"user@HOST/pin=KEY", "Wrong-Pa55word", fault.LoginRefused},
		{"lmtp://HOST:25", "", fault.NotLMTP},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			conf, _ := selfSignedCert(t, "mail.jansen.example")
			other, _ := selfSignedCert(t, "gateway.example")
			chain := &conf.Certificates[0].Certificate
			*chain = append(*chain, other.Certificates[0].Certificate[0])
			leaf, _ := x509.ParseCertificate((*chain)[0])
			f.scheduler.Self.Roots = x509.NewCertPool()
			f.scheduler.Self.ClientCert = func(name string) *tls.Certificate {
				return map[string]*tls.Certificate{"gateway": &other.Certificates[0]}[name]
			}
			mutual := conf.Clone()
			mutual.ClientAuth = tls.RequireAnyClientCert
			login := requireLogin()
			script := func(conn *mxConn, line string) (string, bool) {
				if reply, ok := login(conn, line); ok && reply[0] == '2' {
					return reply, true
				}
				return "535 5.7.8 " + c.password + " is wrong in " + line, strings.HasPrefix(line, "AUTH")
			}
			auth := []string{"AUTH PLAIN"}
			servers := []*fakeMX{
				f.serveTLS(conf, &fakeMX{extensions: auth, script: script}),
				f.serve("192.0.2.10:25", &fakeMX{extensions: auth, script: script, tls: conf}),
				f.serve("192.0.2.10:26", &fakeMX{extensions: allExtensions}),
				f.serve("192.0.2.10:27", &fakeMX{extensions: allExtensions, tls: mutual}),
			}
			f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("192.0.2.10", "192.0.2.11")} // the second is down
			f.addRoute(strings.NewReplacer("HOST", "mail.jansen.example", "KEY", smtpclient.PinOf(leaf),
				"CERT", fmt.Sprintf("%x", sha256.Sum256(leaf.Raw)), "OTHER", fmt.Sprintf("%x", sha256.Sum256((*chain)[1]))).Replace(c.route), c.password)
			f.enqueueFor("jansen", "mail\r\n")
			f.advance(6 * time.Minute)

			var bodies, commands string
			for _, m := range servers {
				bodies, commands = bodies+m.bodies(), commands+m.transcript()
			}
			reason, problem := f.accountQueue("jansen").LastReason, f.problem(customerQueue)
			succeeds := c.cause == fault.None
			wasReceived := bodies == "mail"
			isQueued := len(f.messages(customerQueue)) > 0
			cause := f.accountQueue("jansen").LastFault.RepairCause()
			if cause != c.cause || wasReceived != succeeds || isQueued == succeeds || len(f.pendingDSNs()) > 0 {
				t.Errorf("%+v: reason %q, delivered %q, bounces %v", c, reason, bodies, f.pendingDSNs())
			}
			if old := fault.LegacyInfo(reason, "", ""); old.RepairCause() != c.cause { // used until the upgrade is finalized
				t.Errorf("%+v: the text %q has the cause %q", c, reason, old.Cause)
			}
			mayLogIn := c.cause == fault.None || c.cause == fault.LoginRefused
			if strings.Contains(commands, "AUTH") != (mayLogIn && c.password != "") {
				t.Errorf("%+v: commands:\n%s", c, commands)
			}
			if c.cause == fault.PinMismatch && !strings.Contains(reason, "pin="+smtpclient.PinOf(leaf)) {
				t.Errorf("%+v: no fingerprint in %q", c, reason)
			}
			if c.cause.IsLogin() && (problem == nil || replyclass.Class(problem.Rejection.Category) != replyclass.AuthRequired) {
				t.Errorf("%+v: alert %+v", c, problem)
			}
			encoded := base64.StdEncoding.EncodeToString([]byte("\x00user\x00" + c.password))
			if records := fmt.Sprint(reason, problem); c.password != "" && (strings.Contains(records, c.password) || strings.Contains(records, encoded)) {
				t.Errorf("%+v: the password is in %q", c, records)
			}
		})
	}
}

func TestClientCertificateSettingsAreChecked(t *testing.T) {
	for want, list := range map[string][]ClientCertConfig{
		"needs name":  {{Name: "a", TLSCert: "c"}},
		"is invalid":  {{"Microsoft 365", "c", "k"}},
		"MX listener": {{"server", "c", "k"}},
		"used twice":  {{"a", "c", "k"}, {"a", "d", "l"}},
	} {
		c := testConfig()
		if c.ClientCerts = list; c.Check() == nil || !strings.Contains(c.Check().Error(), want) {
			t.Errorf("got %v, want %q", c.Check(), want)
		}
	}
}

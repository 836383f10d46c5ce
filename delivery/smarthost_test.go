package delivery

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
)

func withSmarthostLogin(hostPort, policy string) func(*Config) {
	return func(c *Config) {
		c.Smarthost, c.SmarthostUser, c.SmarthostPassword, c.SmarthostTLS = hostPort, "user", "secret", policy
	}
}

// requireLogin is a script for a server that accepts mail only from the user of withSmarthostLogin.
func requireLogin() func(*mxConn, string) (string, bool) {
	encode := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	var loggedIn atomic.Bool
	return func(_ *mxConn, line string) (string, bool) {
		switch line {
		case "AUTH LOGIN", encode("user"):
			return "334 more", true
		case "AUTH PLAIN " + encode("\x00user\x00secret"), encode("secret"):
			loggedIn.Store(true)
			return "235 2.7.0 welcome", true
		}
		return "530 5.7.0 authentication required", strings.HasPrefix(line, "MAIL") && !loggedIn.Load()
	}
}

func (f *fixture) enqueueOutboundTo(to string) {
	f.dns.addrs = map[string][]netip.Addr{"smart.example": addrs("192.0.2.10")}
	f.enqueue(outboundQueue, mail.Envelope{From: "info@jansen.example"}, "mail\r\n", to)
}

func TestSmarthostGetsThePasswordOnlyOverVerifiedTLS(t *testing.T) {
	for _, c := range []struct {
		policy, certificate, mechanism string
		sent                           bool
	}{
		{"", "smart.example", "PLAIN", true},
		{"", "smart.example", "login", true},
		{"", "smart.example", "CRAM-MD5", false},
		{"", "other.example", "PLAIN", false},
		{"", "", "PLAIN", false},
		{"require", "other.example", "PLAIN", true},
		{"require", "", "PLAIN", false},
		{"none", "", "PLAIN", true},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			m := &fakeMX{extensions: []string{"AUTH " + c.mechanism}, script: requireLogin()}
			if c.certificate != "" {
				m.tls, f.scheduler.Self.Roots = selfSignedCert(t, c.certificate)
			}
			f.serve("192.0.2.10:587", m)
			f.enqueueOutboundTo("a@world.example")
			f.advance(time.Minute)
			if strings.Contains(m.transcript(), "AUTH") != c.sent || (m.bodies() == "mail") != c.sent || len(f.pendingDSNs()) > 0 {
				t.Errorf("%+v: pending DSNs %v, transcript:\n%s", c, f.pendingDSNs(), m.transcript())
			}
		}, withSmarthostLogin("smart.example:587", c.policy))
	}
}

func TestSmarthostOnPort465UsesImplicitTLS(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		conf, roots := selfSignedCert(t, "smart.example")
		f.scheduler.Self.Roots = roots
		l, err := f.net.Listen("tcp", "192.0.2.10:465")
		if err != nil {
			t.Fatal(err)
		}
		m := &fakeMX{t: t, extensions: []string{"AUTH PLAIN"}, script: requireLogin()}
		m.serve(tls.NewListener(l, conf))
		defer m.close()
		f.enqueueOutboundTo("a@world.example")
		f.advance(time.Minute)
		f.wantQueued(outboundQueue, 0)
		if m.bodies() != "mail" {
			t.Error(m.transcript())
		}
	}, withSmarthostLogin("smart.example:465", ""))
}

func TestPinnedSmarthostGetsThePassword(t *testing.T) {
	for _, matches := range []bool{true, false} {
		withFixture(t, func(t *testing.T, f *fixture) {
			m := &fakeMX{extensions: []string{"AUTH PLAIN"}, script: requireLogin()}
			m.tls, _ = selfSignedCert(t, "other.example")
			pin := sha256.Sum256(m.tls.Certificates[0].Certificate[0])
			if !matches {
				pin[0]++
			}
			f.scheduler.SetConfig(f.config(withSmarthostLogin(fmt.Sprintf("smart.example:587/pin=%x", pin), "")))
			f.serve("192.0.2.10:587", m)
			f.enqueueOutboundTo("a@world.example")
			f.advance(time.Minute)
			if f.wantBounces(0); strings.Contains(m.transcript(), "AUTH") != matches || (m.bodies() == "mail") != matches {
				t.Errorf("the pin matches: %t; transcript:\n%s", matches, m.transcript())
			}
		})
	}
}

func TestSmarthostAuthenticationFailuresDefer(t *testing.T) {
	for _, c := range []struct{ command, reply string }{
		{"AUTH", "535 5.7.8 wrong password"},
		{"MAIL", "530 5.7.0 authentication required"},
		{"RCPT", "535 message refused as spam"},
		{"RCPT", "550 5.7.8 no such user"},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			login := requireLogin()
			f.serve("192.0.2.10:587", &fakeMX{extensions: []string{"AUTH PLAIN"}, script: func(conn *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, c.command) && !strings.Contains(line, "postmaster") {
					return c.reply, true
				}
				return login(conn, line)
			}})
			f.enqueueOutboundTo("a@world.example")
			f.advance(3 * time.Hour)
			if len(f.messages(outboundQueue)) != 1 || len(f.pendingDSNs()) > 0 {
				t.Errorf("%+v: pending DSNs %v", c, f.pendingDSNs())
			}
		}, withSmarthostLogin("smart.example:587", "none"))
	}
}

func TestSmarthostSettingsAreChecked(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"needs a password":      func(c *Config) { c.SmarthostPassword = "" },
		"without a user name":   func(c *Config) { c.SmarthostUser = "" },
		"there is no smarthost": func(c *Config) { c.Smarthost = "" },
		"is unknown":            func(c *Config) { c.SmarthostTLS = "encrypt" },
		"one line":              func(c *Config) { c.SmarthostPassword = "a\nb" },
	} {
		c := testConfig()
		withSmarthostLogin("smart.example", "")(&c)
		if change(&c); c.Check() == nil || !strings.Contains(c.Check().Error(), want) {
			t.Errorf("got %v, want %q", c.Check(), want)
		}
	}
}

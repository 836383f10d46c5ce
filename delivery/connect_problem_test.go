package delivery

import (
	"crypto/x509"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

func TestLastingTLSOrLoginFailureIsAProblem(t *testing.T) {
	const server = "192.0.2.10"
	for _, c := range []struct {
		route, password string
		verb, reply     string // the server's fault
		cause           fault.Cause
		atOnce          bool
	}{
		{server + "/pin=" + strings.Repeat("ab", 32), "", "", "", fault.PinMismatch, true},
		{server + "/verify", "", "", "", fault.Unverified, true},
		{server + "/require", "", "EHLO", "250 mail.jansen.example", fault.NoStartTLS, true},
		{server + "/require", "", "STARTTLS", "454 4.7.0 not available", fault.TLSFailed, false},
		{server + "/require", "", "STARTTLS", "no SMTP reply", fault.TLSFailed, false},
		{"user@" + server + "/require", "secret", "AUTH", "454 4.7.0 try later", fault.LoginDeferred, false},
	} {
		for _, address := range []string{server, "192.0.2.99"} {
			withFixture(t, func(t *testing.T, f *fixture) {
				conf, _ := selfSignedCert(t, "mail.jansen.example")
				f.scheduler.Self.Roots = x509.NewCertPool()
				f.scheduler.Lines = fakeLines{session: addrs(address)}
				script := func(_ *mxConn, line string) (string, bool) {
					return c.reply, c.verb != "" && strings.HasPrefix(line, c.verb)
				}
				f.serve(server+":25", &fakeMX{extensions: []string{"AUTH PLAIN"}, tls: conf, script: script})
				f.addRoute(c.route, c.password)
				f.enqueueFor("jansen", "mail\r\n")
				f.login("jansen")
				isOwn := address == server

				f.advance(3 * time.Minute)
				if got := f.problemCause(); (got != fault.None) != (isOwn && c.atOnce) {
					t.Errorf("%+v, online at %s: early problem %q", c, address, got)
				}
				f.advance(20 * time.Minute)
				if got := f.problemCause(); (got == c.cause) != isOwn {
					t.Errorf("%+v, online at %s: problem %q", c, address, got)
				}
				f.wantQueued(customerQueue, 1)
			})
		}
	}
}

// problemCause returns the cause of the customer's delivery problem, or fault.None if there is none.
func (f *fixture) problemCause() fault.Cause {
	if p := f.problem(customerQueue); p != nil {
		return p.Rejection.Info.RepairCause()
	}
	return fault.None
}

func TestTLSProblemFollowsItsCause(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var hasTLS atomic.Bool
		conf, _ := selfSignedCert(t, "mail.jansen.example")
		f.serve("192.0.2.10:25", &fakeMX{extensions: allExtensions, tls: conf, script: func(_ *mxConn, line string) (string, bool) {
			return "250 mail.jansen.example", strings.HasPrefix(line, "EHLO") && !hasTLS.Load()
		}})
		f.addRoute("192.0.2.10/pin="+strings.Repeat("ab", 32), "")
		f.enqueueFor("jansen", "mail\r\n")
		for _, want := range []fault.Cause{fault.NoStartTLS, fault.PinMismatch} {
			f.advance(21 * time.Minute)
			if got := f.problemCause(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			hasTLS.Store(true)
		}
	})
}

func TestSmarthostRulesLimitMessagesPerConnection(t *testing.T) {
	c := testConfig()
	c.Smarthost = "relay.example/messages=5"
	c.SmarthostRules = []SmarthostRule{{Route: "Direct/messages=10", Domains: []string{"a.example"}}}
	rules, err := c.smarthosts()
	if err != nil {
		t.Fatal(err)
	}
	if !rules[0].IsDirect() || rules[0].MaxMessages != 10 || c.RelaysAll() || smtpclient.RouteTarget(rules[1].Route).MaxMessages != 5 {
		t.Errorf("got %+v", rules)
	}
	for _, route := range []string{"direct/messages=0", "direct/verify/messages=10"} {
		c.SmarthostRules[0].Route = route
		if c.Check() == nil {
			t.Errorf("%s is accepted", route)
		}
	}
}

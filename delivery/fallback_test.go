package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// addFallback creates the account jansen with a route to customerAddr, where nothing listens yet, and starts m as
// its fallback server.
func (f *fixture) addFallback(m *fakeMX, tls nexthop.TLSPolicy) *fakeMX {
	f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "192.0.2.10", TLS: tls}, FallbackRoute: nexthop.Route{Host: "192.0.2.20", Port: 2525}})
	return f.serve("192.0.2.20:2525", m)
}

func TestFallbackIsUsedOnlyWhileTheRouteIsUnreachable(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		fallback := f.addFallback(&fakeMX{extensions: allExtensions}, "")
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		if q := f.accountQueue("jansen"); q.LastSuccess != 0 {
			t.Errorf("the fallback's success counts for the route: %+v", q)
		}
		main := f.serve(customerAddr, &fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return "450 4.2.0 busy", strings.HasPrefix(line, "RCPT TO:<busy")
		}})
		f.enqueueFor("jansen", "2\r\n")
		f.enqueueFor("jansen", "3\r\n", "busy@jansen.example")
		f.advance(time.Hour)
		if f.wantQueued(customerQueue, 1); fallback.bodies() != "1" || main.bodies() != "2" {
			t.Error(fallback.bodies(), "/", main.bodies())
		}
	})
}

// Guarantee B43.
func TestFallbackBouncesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	for name, m := range map[string]*fakeMX{
		"unknown user": {extensions: allExtensions, script: acceptOnly("postmaster")},
		"content":      {extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string { return "554 5.7.1 spam" }},
		"size limit":   {extensions: []string{"SIZE 2"}},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addFallback(m, "")
			f.enqueueFor("jansen", "mail\r\n")
			f.advance(6 * 24 * time.Hour)
			if to := f.wantQueued(customerQueue, 1)[0].To[0]; to.LastReply.Temporary() || !to.Deferral.History.AtFallback {
				t.Errorf("%s: %+v", name, to)
			}
			main := f.serve(customerAddr, &fakeMX{extensions: allExtensions})
			f.advance(time.Hour)
			if main.bodies() != "mail" || len(f.pendingDSNs()) > 0 {
				t.Errorf("%s: delivered %q, pending DSNs %v", name, main.bodies(), f.pendingDSNs())
			}
		})
	}
}

func TestFallbackNeedsTheTLSOfTheRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		fallback := f.addFallback(&fakeMX{extensions: allExtensions}, nexthop.TLSRequire)
		if f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "fallback route: 192.0.2.20: the server does not offer STARTTLS"); len(fallback.received()) > 0 {
			t.Error("mail was sent without TLS")
		}
	})
}

func TestFallbackGetsNoMessageThatHasReturned(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		const ours, theirs = "Received: from a ([192.0.2.1])\r\n\tby mx2.example.net with ESMTP;\r\n", "Received: from b by mx2.example.net (Postfix) with ESMTP\r\n"
		fallback := f.addFallback(&fakeMX{extensions: allExtensions}, "")
		f.enqueueFor("jansen", ours+theirs+ours+"\r\nreturned\r\n")
		f.enqueueFor("jansen", ours+theirs+"\r\nnew\r\n")
		f.advance(time.Hour)
		reply := f.wantQueued(customerQueue, 1)[0].To[0].LastReply
		if len(fallback.received()) != 1 || !strings.HasSuffix(fallback.bodies(), "new") || !strings.Contains(reply.Text, "mail loop") {
			t.Error(fallback.bodies(), reply)
		}
	})
}

package delivery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/tlspolicy"
)

// addMXHosts gives world.example one MX host for each kind, in order of preference, and an MTA-STS
// policy that names them all. Each host has a second address that is unreachable.
func (f *fixture) addMXHosts(kinds ...string) (servers []*fakeMX) {
	conf, roots := selfSignedCert(f.t, "*.world.example")
	f.scheduler.Self.Roots = roots
	f.scheduler.TLSPolicies = staticPolicy{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{"*.world.example"}}}
	f.dns.mx, f.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{}
	for i, kind := range kinds {
		name, ip := fmt.Sprintf("mx%d.world.example", i), fmt.Sprintf("192.0.2.%d", 10+i)
		f.dns.mx["world.example"] = append(f.dns.mx["world.example"], &net.MX{Host: name + ".", Pref: uint16(i)})
		m := &fakeMX{extensions: append(slices.Clone(allExtensions), "REQUIRETLS"), tls: conf}
		switch kind {
		case "no REQUIRETLS":
			m.extensions = allExtensions
		case "no TLS":
			m.tls = nil
		case "TLS fails":
			m.script = replyTo("STARTTLS", "454 4.7.0 TLS is not available")
		case "busy":
			m.script = replyTo("MAIL", "451 4.3.0 busy")
		}
		if kind != "not in DNS" {
			f.dns.addrs[name] = addrs(ip, fmt.Sprintf("192.0.2.%d", 110+i))
		}
		if kind != "down" {
			f.serve(ip+":25", m)
		}
		servers = append(servers, m)
	}
	return servers
}

func TestRequireTLSTriesEveryMX(t *testing.T) {
	const good, unsupported = "good", "no REQUIRETLS"
	for _, c := range []struct {
		hosts []string
		want  string
	}{
		{[]string{unsupported, good}, "sent"},
		{[]string{"no TLS", "down", "TLS fails", "busy", good}, "sent"},
		{append(slices.Repeat([]string{unsupported}, 14), good), "sent"},
		{[]string{unsupported, "no TLS"}, "bounced"},
		{[]string{unsupported, "not in DNS"}, "bounced"},
		{[]string{unsupported, "down"}, "deferred"},
		{[]string{"down", unsupported}, "deferred"},
		{[]string{unsupported, "TLS fails"}, "deferred"},
		{[]string{unsupported, "busy", unsupported}, "deferred"},
		{slices.Repeat([]string{unsupported}, 21), "deferred"}, // more hosts than are tried
	} {
		t.Run(strings.Join(slices.Compact(slices.Clone(c.hosts)), ","), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				servers := f.addMXHosts(c.hosts...)
				f.enqueueWithTLS(mail.TLSRequired, "a secret")
				f.advance(time.Minute)
				count := map[string]int{c.want: 1}
				f.wantQueued(outboundQueue, count["deferred"])
				dsns := f.pendingDSNs()
				if len(dsns) != count["bounced"] || len(dsns) > 0 && dsns[0].To[0].Reply.Status != (mail.Status{5, 7, 30}) {
					t.Errorf("pending DSNs: %+v; want the message %s", dsns, c.want)
				}
				for i, m := range servers {
					if got := len(m.received()); (got == 1) != (c.hosts[i] == good) {
						t.Errorf("host %d (%s) received %d messages", i, c.hosts[i], got)
					}
				}
			})
		})
	}
}

// A host that only this node's resolver denies might support REQUIRETLS.
func TestRequireTLSBounceNeedsConfirmationOfMissingHosts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addMXHosts("not in DNS", "no REQUIRETLS")
		unreachable := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return nil, errors.New("the node is down")
		}}}
		f.scheduler.Confirmer = domaincheck.NewConfirmer(unreachable, func() []string { return []string{"n2"} })
		f.enqueueWithTLS(mail.TLSRequired, "a secret")
		f.advance(time.Minute)
		f.wantQueued(outboundQueue, 1)
	})
}

func TestADeferredRequireTLSMessageDoesNotAffectOtherMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		servers := f.addMXHosts("no REQUIRETLS", "down")
		f.enqueueWithTLS(mail.TLSRequired, "a secret")
		f.enqueueWithTLS(mail.TLSAsUsual, "first")
		f.advance(time.Minute)
		f.enqueueWithTLS(mail.TLSAsUsual, "second")
		f.advance(time.Second)
		if left := f.wantQueued(outboundQueue, 1); left[0].To[0].LastReply.Code != 451 || len(servers[0].received()) != 2 {
			t.Errorf("queued: %+v; the preferred host received %q", left, servers[0].bodies())
		}
		backup := f.serve("192.0.2.11:25", servers[1])
		f.advance(time.Hour)
		f.wantQueued(outboundQueue, 0)
		if got := backup.bodies(); got != "a secret" || len(f.pendingDSNs()) != 0 {
			t.Errorf("the backup host received %q; pending DSNs: %+v", got, f.pendingDSNs())
		}
	})
}

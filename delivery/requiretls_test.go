package delivery

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/tlspolicy"
)

// mxHosts gives world.example one MX host for each kind, in order of preference, and an MTA-STS
// policy that names them all. Each host has a second address that is unreachable.
func (w *world) mxHosts(kinds ...string) (servers []*mx) {
	conf, roots := certificate(w.t, "*.world.example")
	w.pusher.Self.Roots = roots
	w.pusher.Guide = strict{tlspolicy.STSPolicy{Mode: tlspolicy.ModeTesting, MX: []string{"*.world.example"}}}
	w.dns.mx, w.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{}
	for i, kind := range kinds {
		name, ip := fmt.Sprintf("mx%d.world.example", i), fmt.Sprintf("192.0.2.%d", 10+i)
		w.dns.mx["world.example"] = append(w.dns.mx["world.example"], &net.MX{Host: name + ".", Pref: uint16(i)})
		m := &mx{offers: append(slices.Clone(allOffers), "REQUIRETLS"), tls: conf}
		switch kind {
		case "no REQUIRETLS":
			m.offers = allOffers
		case "no TLS":
			m.tls = nil
		case "TLS fails":
			m.script = says("STARTTLS", "454 4.7.0 TLS is not available")
		case "busy":
			m.script = says("MAIL", "451 4.3.0 busy")
		}
		if kind != "not in DNS" {
			w.dns.addrs[name] = addrs(ip, fmt.Sprintf("192.0.2.%d", 110+i))
		}
		if kind != "down" {
			w.serve(ip+":25", m)
		}
		servers = append(servers, m)
	}
	return servers
}

func TestRequireTLSTriesEveryMX(t *testing.T) {
	const good, unfit = "good", "no REQUIRETLS"
	for _, c := range []struct {
		hosts []string
		want  string
	}{
		{[]string{unfit, good}, "sent"},
		{[]string{"no TLS", "down", "TLS fails", "busy", good}, "sent"},
		{append(slices.Repeat([]string{unfit}, 14), good), "sent"},
		{[]string{unfit, "no TLS"}, "bounced"},
		{[]string{unfit, "not in DNS"}, "bounced"},
		{[]string{unfit, "down"}, "deferred"},
		{[]string{"down", unfit}, "deferred"},
		{[]string{unfit, "TLS fails"}, "deferred"},
		{[]string{unfit, "busy", unfit}, "deferred"},
		{slices.Repeat([]string{unfit}, 21), "deferred"}, // more hosts than are tried
	} {
		t.Run(strings.Join(slices.Compact(slices.Clone(c.hosts)), ","), func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				servers := w.mxHosts(c.hosts...)
				w.toWorld(mail.TLSRequired, "a secret")
				w.pass(time.Minute)
				count := map[string]int{c.want: 1}
				w.left(outWorld, count["deferred"])
				owed := w.owed()
				if len(owed) != count["bounced"] || len(owed) > 0 && owed[0].To[0].Reply.Status != (mail.Status{5, 7, 30}) {
					t.Errorf("pending DSNs: %+v; want the message %s", owed, c.want)
				}
				for i, m := range servers {
					if got := len(m.got()); (got == 1) != (c.hosts[i] == good) {
						t.Errorf("host %d (%s) received %d messages", i, c.hosts[i], got)
					}
				}
			})
		})
	}
}

func TestADeferredRequireTLSMessageDoesNotAffectOtherMail(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		servers := w.mxHosts("no REQUIRETLS", "down")
		w.toWorld(mail.TLSRequired, "a secret")
		w.toWorld(mail.TLSAsUsual, "first")
		w.pass(time.Minute)
		w.toWorld(mail.TLSAsUsual, "second")
		w.pass(time.Second)
		if left := w.left(outWorld, 1); left[0].To[0].LastReply.Code != 451 || len(servers[0].got()) != 2 {
			t.Errorf("queued: %+v; the preferred host received %q", left, servers[0].bodies())
		}
		backup := w.serve("192.0.2.11:25", servers[1])
		w.pass(time.Hour)
		w.left(outWorld, 0)
		if got := backup.bodies(); got != "a secret" || len(w.owed()) != 0 {
			t.Errorf("the backup host received %q; pending DSNs: %+v", got, w.owed())
		}
	})
}

package interop

import (
	"bytes"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	netmail "net/mail"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// zoneServer is a Knot server for the zone "example." and two Unbound resolvers that query it.
type zoneServer struct {
	t         *testing.T
	dir, conf string
	serial    int
	resolvers []string
}

func newZoneServer(t *testing.T, records string) *zoneServer {
	t.Helper()
	knotd, unbound := harness.Need(t, "knotd", "knot"), harness.Need(t, "unbound", "unbound")
	z, primaryPort := &zoneServer{t: t, dir: publicTempDir(t)}, harness.FreePort(t)
	z.write(records)
	replacer := strings.NewReplacer("DIR", z.dir, "MASTER", primaryPort)
	z.conf = writeFile(t, z.dir+"/knot.conf", replacer.Replace(`server:
    rundir: DIR
    listen: 127.0.0.1@MASTER
database:
    storage: DIR
zone:
  - domain: example.
    file: DIR/example.zone
    journal-content: none
`))
	startDaemon(t, knotd, "-c", z.conf)
	waitListening(t, "127.0.0.1:"+primaryPort)
	for range 2 {
		port := harness.FreePort(t)
		startDaemon(t, unbound, "-d", "-c", writeFile(t, z.dir+"/unbound"+port+".conf", replacer.Replace(`server:
    interface: 127.0.0.1@`+port+`
    username: ""
    chroot: ""
    directory: "DIR"
    pidfile: ""
    use-syslog: no
    do-ip6: no
    do-not-query-localhost: no
    module-config: "iterator"
    cache-max-ttl: 0
    cache-max-negative-ttl: 0
stub-zone:
    name: "."
    stub-addr: 127.0.0.1@MASTER
stub-zone:
    name: "example."
    stub-addr: 127.0.0.1@MASTER
`)))
		waitListening(t, "127.0.0.1:"+port)
		z.resolvers = append(z.resolvers, "127.0.0.1:"+port)
	}
	return z
}

func (z *zoneServer) write(records string) {
	z.serial++
	writeFile(z.t, z.dir+"/example.zone", fmt.Sprintf("$ORIGIN example.\n$TTL 0\n@ SOA ns hostmaster %d 3600 600 86400 0\n@ NS ns\nns A 127.0.0.1\n", z.serial)+
		"mx1.provider A 203.0.113.1\nmx2.provider A 203.0.113.2\noffice MX 10 ns\n"+records)
}

// update replaces the customers' DNS records and reloads the zone.
func (z *zoneServer) update(records string) {
	z.t.Helper()
	z.write(records)
	if r := harness.Run(z.t, "", harness.Need(z.t, "knotc", "knot"), "-c", z.conf, "-b", "zone-reload", "example."); r.Code != 0 {
		z.t.Fatal(r.Stdout, r.Stderr)
	}
}

func providerMX(name string) string {
	return name + " MX 10 MX1.provider\n" + name + " MX 20 mx2.provider\n"
}

// expectNotice checks that the next message is for the given recipient and contains all of wants, ignoring line
// breaks.
func (s *sink) expectNotice(to string, wants ...string) {
	s.t.Helper()
	got := s.next()
	m, err := netmail.ReadMessage(bytes.NewReader(got.Body))
	if err != nil {
		s.t.Fatal(err)
	}
	if m.Header.Get("Content-Transfer-Encoding") == "quoted-printable" {
		m.Body = quotedprintable.NewReader(m.Body)
	}
	subject, _ := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	body, _ := io.ReadAll(m.Body)
	if harness.Verbose() {
		s.t.Logf("%s\n\n%s", subject, body)
	}
	text := strings.Join(strings.Fields(strings.Join(got.To, " ")+" "+subject+" "+string(body)), " ")
	for _, w := range append(wants, "<"+to+">") {
		if !strings.Contains(text, w) {
			s.t.Fatalf("the notice lacks %q: %s", w, text)
		}
	}
}

// Jansen's notifications go to an external contact address. Müller has no contact, so they go to postmaster on that
// customer's own server.
func TestCustomersAreNotifiedOfZoneChanges(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const mueller = "xn--mller-kva"
	others := providerMX("shop") + "alias CNAME shop\n*.shop CNAME shop\n" +
		providerMX("a.hosted") + "_dmarc.hosted CNAME service\nservice TXT \"v=DMARC1; p=reject\"\n" +
		providerMX("dangling") + "_dmarc.dangling CNAME nothing\n"
	z := newZoneServer(t, providerMX("jansen")+providerMX(mueller)+others)
	remote, customerSink := newSink(t), newSink(t)
	s := startServer(t, harness.Settings{"api.mx_hosts": []string{"mx1.provider.example", "mx2.provider.example"}, "delivery.smarthost": remote.addr, "delivery.resolver": z.resolvers,
		"filter.lookups.resolver": z.resolvers, "dnswatch.interval": "1s", "dnswatch.recheck_interval": "200ms", "dnswatch.grace": "0s", "dnswatch.remind_after": "0s"})
	s.addCustomer("jansen", customerSink.addr, "--contact", "it@office.example", "--address", "192.0.2.10")
	s.CLI("domain", "add", "alias.example", "--account", "jansen")
	s.CLI("account", "add", "mueller", "--route", customerSink.addr, "--locale", "nl")
	s.CLI("domain", "add", "müller.example", "--account", "mueller")
	harness.Until(t, "a domain that is an alias is right", func() bool { return s.Try("dns", "check", "alias.example").Code == 0 })
	for name, want := range map[string]string{
		"jansen":   "suggested  v=DMARC1; p=none",
		"shop":     "suggested  v=DMARC1; p=none",
		"a.hosted": "correct  dmarc _dmarc.hosted.example",
		"dangling": "CNAME whose target has no DMARC record",
	} {
		if name != "jansen" {
			s.CLI("domain", "add", name+".example", "--account", "jansen")
		}
		if out := s.CLI("dns", "check", name+".example"); !strings.Contains(out, want) {
			t.Errorf("the DMARC advice lacks %q:\n%s", want, out)
		}
	}

	wrong := providerMX("jansen") + "jansen MX 20 old.other\nmail.jansen CNAME server.jansen\nserver.jansen A 192.0.2.10\n" + others
	z.update(wrong + providerMX(mueller))
	// one check may see a mix of the old and new zones, but two matching checks cannot
	harness.Until(t, "both faults are reported", func() bool {
		return strings.Contains(s.CLI("dns", "list", "--state", "wrong"), " sent ")
	})
	remote.expectNotice("it@office.example", "Please update the DNS records for jansen.example", "Current value: 10 mx1.provider.example 20 mx2.provider.example 20 old.other.example Required value: 10 mx1.provider.example 20 mx2.provider.example",
		"A/AAAA mail.jansen.example", "Current value: 192.0.2.10")
	if r := s.Try("dns", "check", "jansen.example"); r.Code != 1 || !strings.Contains(r.Stdout, "expected   10 mx1.provider.example") {
		t.Errorf("%+v", r)
	}

	harness.Until(t, "the remote server's reply is recorded", func() bool { // otherwise the notification would be resent after the kill
		for range s.API.Messages(t.Context(), wire.Filter{Queue: "out/office.example"}, client.Page{}) {
			return false
		}
		return true
	})
	s.Kill() // the record of sent notifications must survive a restart
	s.Start()
	s.Reload(harness.Settings{"dnswatch.remind_after": "1s"})
	remote.expectNotice("it@office.example", "Reminder: ")
	s.Reload(nil)

	z.update(providerMX("jansen") + others)
	remote.expectNotice("it@office.example", "jansen.example are now correct")
	customerSink.expectNotice("postmaster@"+mueller+".example", "Het domein müller.example is niet gevonden in DNS", "Vereiste waarde: 10 mx1.provider.example")

	s.CLI("account", "set", "jansen", "--contact", "boss@jansen.example")
	s.CLI("domain", "remove", "jansen.example")
	customerSink.expectNotice("boss@jansen.example", "jansen.example was removed from your account", "still point to us")

	count := 0
	for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: "mailbox/jansen"}, client.Page{}) {
		if err != nil {
			t.Fatal(m, err)
		}
		count++
	}
	if count != 3 {
		t.Errorf("the mailbox has %d notices, want 3: fault, reminder and resolution", count)
	}
	remote.expectNone()
	customerSink.expectNone()
}

func TestMassDNSNoticesWaitForOperator(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	z, remote := newZoneServer(t, "a MX 0 .\nb MX 0 .\n"), newSink(t)
	s := startServer(t, harness.Settings{"delivery.smarthost": remote.addr, "delivery.resolver": z.resolvers, "filter.lookups.resolver": z.resolvers,
		"dnswatch.recheck_interval": "200ms", "dnswatch.grace": "0s", "dnswatch.max_daily_notifications": 1})
	for _, login := range []string{"a", "b"} {
		s.addCustomer(login, "127.0.0.1:1", "--contact", "it@office.example")
	}
	if r := s.Try("dns", "status"); r.Code != 1 || !strings.Contains(r.Stderr, "set api.mx_hosts") {
		t.Errorf("%+v", r)
	}
	s.Settings = s.Settings.With(harness.Settings{"api.mx_hosts": []string{"mx1.provider.example"}})
	s.Reload(harness.Settings{"dnswatch.grace": "1h"})
	harness.Until(t, "both are wrong", func() bool { return strings.Count(s.CLI("dns", "list", "--state", "wrong"), "grace period") == 2 })
	s.Reload(nil)
	harness.Until(t, "the operator is warned", func() bool {
		r := s.Try("status")
		return strings.Contains(r.Output(), "DNS notifications for 2 domains are on hold")
	})
	if r := s.Try("dns", "status"); r.Code != 1 || !strings.Contains(r.Stdout, "2 pending, 0 sent") {
		t.Errorf("%+v", r)
	}
	s.CLI("dns", "send", "--reason", "it is their fault")
	for range 2 {
		remote.expectNotice("it@office.example", "does not accept mail", "Current value: 0 .")
	}
	if audit := s.CLI("audit", "list", "-o", "json"); !strings.Contains(audit, "dns send") || !strings.Contains(audit, "it is their fault") {
		t.Error(audit)
	}
	s.CLI("dns", "status")
}

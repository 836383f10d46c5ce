package delivery

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	directAddr = "192.0.2.50:25"
	relayAddr  = "192.0.2.60:25"
)

func withRules(rules ...SmarthostRule) func(*Config) {
	return func(c *Config) { c.SmarthostRules = rules }
}

// relayForJansen splits every outbound queue.
var relayForJansen = withRules(SmarthostRule{Route: "192.0.2.60", Accounts: []string{"jansen"}})

// addMX gives a domain MX hosts at directAddr, in order of preference.
func (f *fixture) addMX(domain string, hosts ...string) {
	if f.dns.mx == nil {
		f.dns.mx, f.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{}
	}
	for i, h := range hosts {
		f.dns.mx[domain] = append(f.dns.mx[domain], &net.MX{Host: h + ".", Pref: uint16(i)})
		f.dns.addrs[strings.ToLower(h)] = addrs("192.0.2.50")
	}
}

// submit queues a message of an account for a remote domain.
func (f *fixture) submit(login mail.Login, from mail.Address, domain, body string) {
	f.copies = []spool.Copy{{Sender: &spool.Sender{Login: login}}}
	f.enqueue(spool.OutboundQueue(mail.Domain(domain)), mail.Envelope{From: from}, body+"\r\n", "a@"+domain)
}

// Guarantee R22.
func TestSmarthostRulesChooseTheNextHop(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.useIPPool()
		servers := map[string]*fakeMX{"direct": f.serve(directAddr, &fakeMX{extensions: []string{"AUTH PLAIN"}}),
			"microsoft": f.serve(relayAddr, &fakeMX{extensions: []string{"AUTH PLAIN"}, script: requireLogin()}),
			"senders":   f.serve("192.0.2.61:25", &fakeMX{extensions: []string{"AUTH PLAIN"}}),
			"default":   f.serve("192.0.2.62:25", &fakeMX{extensions: []string{"AUTH PLAIN"}})}
		f.addMX("tenant.example", "Tenant.Mail.Protection.Outlook.com")
		f.addMX("gateway.example", "mx.gateway.example", "backup.mail.protection.outlook.com")
		f.addMX("lookalike.example", "notprotection.outlook.com")
		f.addMX("sub.partner.example", "partner.mail.protection.outlook.com")
		want := map[string][]string{}
		f.scheduler.Pause(true)
		f.dir.putAccount("anna", directory.Account{Owner: "jansen"})
		for i, c := range []struct {
			login       mail.Login
			from        mail.Address
			domain, via string
		}{
			{"bakker", "a@bakker.example", "tenant.example", "microsoft"},
			{"jansen", "a@jansen.example", "tenant.example", "microsoft"},
			{"bakker", "a@bakker.example", "hotmail.example", "microsoft"},
			{"bakker", "a@bakker.example", "lookalike.example", "default"},
			{"bakker", "a@bakker.example", "sub.partner.example", "direct"},
			{"jansen", "a@jansen.example", "sub.partner.example", "microsoft"},
			{"bakker", "a@bakker.example", "gateway.example", "default"},
			{"jansen", "SRS0=x=y=bank.example=a@srs.example", "gateway.example", "senders"},
			{"anna", "anna@jansen.example", "gateway.example", "senders"},
			{"bakker", "NEWS@bakker.example", "gateway.example", "senders"},
			{"bakker", "a@myshop.example", "gateway.example", "default"},
			{"bakker", "a@eu.shop.example", "gateway.example", "senders"},
			{"bakker", mail.Null, "gateway.example", "senders"},
		} {
			f.submit(c.login, c.from, c.domain, fmt.Sprint(i))
			want[c.via] = append(want[c.via], fmt.Sprint(i))
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		for name, m := range servers {
			got := strings.Fields(m.bodies())
			slices.Sort(got)
			if slices.Sort(want[name]); !slices.Equal(got, want[name]) || strings.Contains(m.transcript(), "AUTH") != (name == "microsoft") {
				t.Errorf("%s got %v, want %v:\n%s", name, got, want[name], m.transcript())
			}
		}
		for _, dial := range f.net.dialled() {
			if strings.HasPrefix(dial, "203.0.113.1 ") != strings.HasSuffix(dial, directAddr) {
				t.Errorf("the IP pool is for direct delivery only: %s", dial)
			}
		}
	}, func(c *Config) { c.Smarthost = "192.0.2.62" }, withRules(
		SmarthostRule{Route: "direct", Domains: []string{"partner.example"}, Accounts: []string{"bakker"}},
		SmarthostRule{Route: "user@192.0.2.60/none", Password: "secret", Domains: []string{"hotmail.example"}, MX: []string{"*.protection.outlook.com."}},
		SmarthostRule{Route: "192.0.2.61", Senders: []string{"news@bakker.example", "@shop.example", "<>"}, Accounts: []string{"jansen"}}))
}

func TestFailedMXLookupDefersInsteadOfChoosingAnotherSmarthost(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		relay, other := f.serve(relayAddr, &fakeMX{}), f.serve("192.0.2.62:25", &fakeMX{})
		f.addMX("world.example", "world.mail.protection.outlook.com")
		f.dns.err = errors.New("SERVFAIL")
		f.submit("jansen", "a@jansen.example", "world.example", "jansen")
		f.submit("bakker", "a@bakker.example", "world.example", "bakker")
		f.advance(time.Minute)
		if m := f.wantQueued(outboundQueue, 1)[0]; !strings.Contains(m.To[0].LastReply.Text, "cannot choose the next hop") || other.bodies() != "bakker" {
			t.Errorf("reply %q; the default smarthost got %q", m.To[0].LastReply, other.bodies())
		}
		f.dns.recover()
		if f.advance(time.Hour); relay.bodies() != "jansen" {
			t.Errorf("the relay got %q", relay.bodies())
		}
	}, func(c *Config) { c.Smarthost = "192.0.2.62" }, withRules(SmarthostRule{Route: "192.0.2.60", MX: []string{"outlook.com"}, Accounts: []string{"jansen"}}))
}

func TestBrokenNextHopDelaysOnlyItsOwnMail(t *testing.T) {
	for _, c := range []struct {
		name, broken   string
		command, reply string // the server is down if reply is empty
		problem        bool
	}{
		{"the relay is down", relayAddr, "", "", false},
		{"the relay disconnects", relayAddr, "MAIL", "drop", false},
		{"the relay wants a login", relayAddr, "MAIL", "530 5.7.0 authentication required", true},
		{"the relay denies relaying", relayAddr, "RCPT", "554 5.7.1 Relay access denied", true},
		{"the relay reports an unknown user", relayAddr, "RCPT", microsoftUnknownUser, true},
		{"the MX host is down", directAddr, "", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.addMX("world.example", "mx.world.example")
				stuck, free, freeAddr := mail.Login("jansen"), mail.Login("bakker"), directAddr
				if c.broken == directAddr {
					stuck, free, freeAddr = free, stuck, relayAddr
				}
				working, broken := f.serve(freeAddr, &fakeMX{extensions: allExtensions}), &fakeMX{script: replyTo(c.command, c.reply)}
				if c.reply != "" {
					f.serve(c.broken, broken)
				}
				for round := 1; round <= 3; round++ {
					for range 30 {
						f.submit(stuck, "a@example.net", "world.example", "stuck")
					}
					f.advance(2 * time.Second)
					f.submit(free, "a@example.net", "world.example", "free")
					if f.advance(2 * time.Second); len(working.received()) != round {
						t.Fatalf("round %d: delivered %q", round, working.bodies())
					}
				}
				f.wantBounces(0)
				f.wantQueued(outboundQueue, 90)
				if dials := len(f.net.dialled()); dials > 100 || (f.problem(outboundQueue) != nil) != c.problem {
					t.Errorf("%d connection attempts, problem %+v", dials, f.problem(outboundQueue))
				}
				if c.reply != "" {
					broken.close()
				}
				repaired := f.serve(c.broken, &fakeMX{extensions: allExtensions})
				if f.advance(time.Hour); len(repaired.received()) != 90 || f.problem(outboundQueue) != nil {
					t.Errorf("%d messages after the repair, problem %+v", len(repaired.received()), f.problem(outboundQueue))
				}
			}, relayForJansen)
		})
	}
}

// A smarthost that is down says nothing about the MX hosts, which other domains share.
func TestUnsentMailOfANextHopGetsNoReplyToAnotherMessage(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addMX("world.example", "mx.world.example")
		f.serve(directAddr, &fakeMX{script: replyTo("MAIL", "421 4.7.0 not from news.example")})
		for i := range 30 {
			f.submit(mail.Login(fmt.Sprint("customer", i)), "a@news.example", "world.example", "news")
		}
		f.advance(2 * time.Second)
		f.clockSkew.Store(int64(spool.DefaultSettings().OutboundLifetime - time.Hour))
		f.trigger(outboundQueue, spool.CauseOperator)
		f.advance(2 * time.Second)
		unsent := 0
		for _, m := range f.messages(outboundQueue) {
			r := m.To[0]
			wasOffered := r.Deferral.Interruptions > 0
			if strings.Contains(r.LastReply.Text, "news.example") != wasOffered || r.Deferral.Skipped == wasOffered {
				t.Errorf("%+v", r)
			}
			if !wasOffered {
				unsent++
			}
		}
		if unsent == 0 {
			t.Error("every message was offered")
		}
	}, relayForJansen)
}

func TestSmarthostFailureDoesNotMarkMXHostsDown(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		direct := f.serve(directAddr, &fakeMX{script: replyTo("RCPT TO:<a@world", "554 5.7.1 Relay access denied")})
		f.addMX("world.example", "mx.shared.example")
		f.addMX("other.example", "mx.shared.example")
		f.submit("jansen", "a@jansen.example", "world.example", "jansen")
		f.advance(2 * time.Second)
		f.submit("bakker", "a@bakker.example", "other.example", "other")
		f.submit("bakker", "a@bakker.example", "world.example", "refused")
		if f.advance(2 * time.Second); direct.bodies() != "other" {
			t.Errorf("delivered %q", direct.bodies())
		}
		f.wantBounces(1) // the refusal of an MX host stays final
	}, relayForJansen)
}

func TestSmarthostOfADestinationHasItsOwnConnectionLimit(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		relay := f.serve(relayAddr, &fakeMX{delay: time.Second})
		for i := range 10 {
			f.addMX(fmt.Sprintf("d%d.example", i), fmt.Sprintf("d%d.tenants.example", i))
		}
		for i := range 10 {
			f.submit("jansen", "a@jansen.example", fmt.Sprintf("d%d.example", i), "mail")
		}
		if f.advance(5 * time.Minute); len(relay.received()) != 10 || relay.maxOpen != 2 {
			t.Errorf("%d messages over %d concurrent connections", len(relay.received()), relay.maxOpen)
		}
	}, func(c *Config) { c.ConnectionsPerDestination = 2 }, withRules(SmarthostRule{Route: "192.0.2.60", MX: []string{"tenants.example"}}))
}

func TestRequireTLSMailNeverGoesToASmarthost(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		mx, relay := f.addMXHosts("good")[0], f.serve(relayAddr, &fakeMX{extensions: []string{"REQUIRETLS"}})
		for _, login := range []mail.Login{"jansen", "bakker"} {
			f.copies = []spool.Copy{{Sender: &spool.Sender{Login: login}, TLS: mail.TLSRequired}}
			f.enqueue(outboundQueue, mail.Envelope{From: "a@example.net"}, string(login)+"\r\n", "a@world.example")
		}
		f.advance(time.Minute)
		if f.wantBounces(1); mx.bodies() != "bakker" || relay.connections() > 0 || !strings.Contains(f.pendingDSNs()[0].To[0].Reply.Text, "smarthost") {
			t.Errorf("the MX host got %q, the relay %q; %+v", mx.bodies(), relay.transcript(), f.pendingDSNs())
		}
	}, relayForJansen)
}

func TestInspectShowsEachNextHop(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addMX("world.example", "mx.world.example")
		f.serve(directAddr, &fakeMX{})
		results, err := f.scheduler.Inspect(t.Context(), "world.example")
		var got []string
		for _, r := range results {
			got = append(got, fmt.Sprintf("%s | %s | %t", r.NextHop, r.Rule, r.Problem == ""))
		}
		want := []string{"192.0.2.60:25 | delivery.smarthost_rules[0], for mail from account jansen | false", "direct | no smarthost rule matches | true"}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v", got, err)
		}
	}, relayForJansen)
}

func TestSmarthostRulesAreChecked(t *testing.T) {
	domains := []string{"a.example"}
	for want, rule := range map[string]SmarthostRule{
		"[0].route: is missing":                     {Domains: domains},
		"[0]: the rule has no domains":              {Route: "relay.example"},
		"[0].route: a smarthost cannot use LMTP":    {Route: "lmtp://relay.example", Domains: domains},
		"[0].route: the option session":             {Route: "relay.example/session/verify", Domains: domains},
		"[0].route: the route has a password but":   {Route: "relay.example", Password: "secret", Domains: domains},
		"[0].password: the user name needs":         {Route: "user@relay.example", Domains: domains},
		"[0].password: direct delivery":             {Route: "direct", Password: "secret", Domains: domains},
		`[0]: client certificate "m365" is unknown`: {Route: "relay.example/cert=m365", Domains: domains},
		"[0].mx: ":       {Route: "direct", MX: []string{"mx*.example"}},
		"[0].senders: ":  {Route: "direct", Senders: []string{""}},
		"[0].accounts: ": {Route: "direct", Accounts: []string{"two words"}},
	} {
		c := testConfig()
		if withRules(rule)(&c); c.Check() == nil || !strings.Contains(c.Check().Error(), "smarthost_rules"+want) {
			t.Errorf("got %v, want %q", c.Check(), want)
		}
	}
}

func TestSmarthostSettingsFormOneRoute(t *testing.T) {
	for _, c := range []struct {
		smarthost, user, policy string
		port                    int
		want                    string
	}{
		{"relay.example", "", "", 2525, "relay.example:2525 opportunistic"},
		{"relay.example", "", "", 465, "smtps://relay.example:465 require"},
		{"[relay.example]:587", "me@provider.example", "", 25, "me@provider.example@relay.example:587 verify"},
		{"0.0.0.0:25", "", "", 25, "0.0.0.0:25 opportunistic"},
		{"[fe80::1%eth0]:25", "", "", 25, "[fe80::1%eth0]:25 opportunistic"},
		{"2001:db8::1", "", "none", 25, "[2001:db8::1]:25/none none"},
		{"relay.example:465", "me", "opportunistic", 25, "smtps://me@relay.example:465/require require"},
		{"smtp://relay.example:465", "", "", 25, "relay.example:465 opportunistic"},
		{"smtps://relay.example/verify", "", "verify", 2525, "smtps://relay.example:465/verify verify"},
		{"relay.example/opportunistic", "me", "", 25, "me@relay.example:25/opportunistic opportunistic"},
	} {
		cfg := Config{Smarthost: c.smarthost, SmarthostUser: c.user, SmarthostTLS: c.policy, OutboundPort: c.port}
		if c.user != "" {
			cfg.SmarthostPassword = "secret"
		}
		if r, err := cfg.DefaultSmarthost(); err != nil || r.String()+" "+string(r.Policy()) != c.want || r.Password != cfg.SmarthostPassword {
			t.Errorf("%+v: got %s %s, %v", c, r, r.Policy(), err)
		}
	}
}

// A valid rule never matches all mail by accident, and no error shows a password.
func FuzzSmarthostRule(f *testing.F) {
	f.Add("smtps://user@relay.example/verify", "*.example.com")
	f.Add("direct", "a@example.com")
	f.Fuzz(func(t *testing.T, route, pattern string) {
		entry := SmarthostRule{Route: route, Password: "s3cret-password", Senders: []string{pattern}}
		rule, err := entry.parse("rule", 25)
		if err == nil && (rule.Senders[0] == "" || rule.Route.Port == 0 || rule.Route.User == "") {
			t.Errorf("accepted as %+v", rule)
		}
		if err != nil && strings.Contains(err.Error(), entry.Password) && !strings.Contains(route+pattern, entry.Password) {
			t.Error(err)
		}
	})
}

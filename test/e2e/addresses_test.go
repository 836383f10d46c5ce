package e2e

import (
	"fmt"
	"maps"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// destinationsOf lists, for each kind of address, the mailboxes and the "server:recipient" pairs that get its mail.
var destinationsOf = map[string][]string{
	"anna@school.example":     {"anna_school.example"},
	"Anna-tag@school.example": {"anna_school.example"},
	"a.smit@school.example":   {"anna_school.example"},
	"team@school.example":     {"anna_school.example", "smarthost:eva@world.example"},
	"team+tag@school.example": {"anna_school.example", "smarthost:eva@world.example"},
	"bob+tag@school.example":  {"cloud:bob+tag@school.example"},
	"other@school.example":    {"office:other@school.example"},
	"anna@lab.school.example": {"office:anna@lab.school.example"},
	"loop@school.example":     {"office:loop+again@school.example"},
	"school@provider.example": {"school"},
}

// sinkCounts counts the recipients that SMTP sinks have accepted.
type sinkCounts struct {
	mu     sync.Mutex
	counts map[string]int
	last   map[string]harness.ReceivedMessage
}

// listen starts a sink that rejects only the local part typo, and returns its address.
func (c *sinkCounts) listen(t *testing.T, name string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	sink := &harness.SMTPSink{Extensions: []string{"8BITMIME"},
		RejectRcpt: func(to string) string {
			if strings.Contains(to, "<typo@") {
				return "550 5.1.1 no such user"
			}
			return ""
		},
		OnMessage: func(m harness.ReceivedMessage) {
			c.mu.Lock()
			defer c.mu.Unlock()
			for _, to := range m.To {
				key := name + ":" + to[strings.IndexByte(to, '<')+1:strings.IndexByte(to, '>')]
				c.counts[key]++
				c.last[key] = m
			}
		}}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { defer conn.Close(); sink.Serve(conn) }()
		}
	}()
	return l.Addr().String()
}

// school is a server with the domain school.example, and with sinks for its routes and for outbound mail.
type school struct {
	*harness.Server
	sinks     *sinkCounts
	api       *client.Client
	pickupDir string
}

func startSchool(t *testing.T) *school {
	sinks, pickupDir := &sinkCounts{counts: map[string]int{}, last: map[string]harness.ReceivedMessage{}}, filepath.Join(t.TempDir(), "pickup")
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.provider_domains": []string{"provider.example"}, "node.recipient_delimiter": "+-", "relay.srs_domain": "srs.example",
		"delivery.smarthost": sinks.listen(t, "smarthost"), "delivery.resolver": []string{"127.0.0.1:1"}, "filter.lookups.resolver": []string{"127.0.0.1:1"},
		"mailbox.imap.listen": []string{}, "mailbox.pop3.listen": []string{},
		"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "relay.pickup.dir": pickupDir, "relay.pickup.outbound_users": []string{"*"},
	}))
	s.Start()
	sc := &school{s, sinks, client.Socket(host.System().Net, filepath.Join(s.Data, "admin.sock")), pickupDir}
	sc.run("account add jansen --plan paid",
		"account add school --plan paid --address 127.0.0.1 --route "+sinks.listen(t, "office"),
		"relay server add school 127.0.0.1",
		"domain add school.example --account school --subdomains",
		"mailbox add anna@school.example --no-password --alias a.smit",
		"domain route add bob@school.example --force --to "+sinks.listen(t, "cloud"),
		"forward add team@school.example --to anna@school.example --to eva@world.example",
		"forward add loop@school.example --to loop+again@school.example",
	)
	return sc
}

func (s *school) run(commands ...string) {
	for _, command := range commands {
		s.CLI(strings.Fields(command)...)
	}
}

// await waits until the sinks and the given mailboxes hold the wanted numbers of messages.
func (s *school) await(t *testing.T, what string, want map[string]int, mailboxes ...string) {
	t.Helper()
	harness.Retry(t, what, func() error {
		s.sinks.mu.Lock()
		got := maps.Clone(s.sinks.counts)
		s.sinks.mu.Unlock()
		for _, login := range mailboxes {
			if n := strings.Count(s.CLI("mailbox", "list", login, "-o", "json"), `"mailbox"`); n > 0 {
				got[login] = n
			}
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

// sendByWebmail sends a message from the mailbox with the given login.
func (s *school) sendByWebmail(t *testing.T, login mail.Login, from, to string) error {
	_, err := s.api.SendMail(t.Context(), login, wire.Draft{From: from, To: to, Subject: "Hello", Text: "Hello."})
	return err
}

func TestAnAddressMeansTheSameWhereverMailEnters(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	text := func(from string) string { return "From: " + from + "\r\nSubject: Hello\r\n\r\nHello.\r\n" }
	bySMTP := func(addr, from, to, text string) error {
		return smtp.SendMail(addr, nil, from, []string{to}, []byte(text))
	}
	sendmail := filepath.Join(t.TempDir(), "sendmail")
	if err := os.Symlink(harness.Program(t), sendmail); err != nil {
		t.Fatal(err)
	}
	t.Setenv("BSMTPD_RELAY_PICKUP_DIR", s.pickupDir)

	want, contacts := map[string]int{}, 0
	for _, way := range []struct {
		name   string
		send   func(to string) error
		finish func()
	}{
		{"MX", func(to string) error { return bySMTP(s.SMTP(), "", to, text("")) }, nil},
		{"submission", func(to string) error {
			return bySMTP(s.Addr("relay.listen"), "office@school.example", to, text("office@school.example"))
		}, nil},
		{"webmail", func(to string) error { return s.sendByWebmail(t, "jansen", "jansen@provider.example", to) }, nil},
		{"sendmail", func(to string) error { return harness.Run(t, text("root"), sendmail, to).Err() }, nil},
		{"DSN", func(to string) error { return harness.Run(t, text(to), sendmail, "-f", to, "typo@world.example").Err() }, nil},
		{"notice", func(to string) error {
			contacts++
			s.run(fmt.Sprintf("account add contact%d --route office.example --contact %s", contacts, to))
			return nil
		}, func() {
			s.run("delivery announce 192.0.2.9 --force --from " + time.Now().AddDate(0, 1, 0).Format(time.DateOnly))
			s.Restart() // announcements are sent at the start, and then once a minute
		}},
		{"release from quarantine", func(to string) error {
			s.run("account set school --filtered --certain-spam quarantine --recipients off --greylist off")
			return bySMTP(s.SMTP(), "", to, text("eva@world.example")+harness.GTUBE+"\r\n")
		}, func() {
			if n := strings.Count(s.CLI("quarantine", "list", "-o", "json"), "\n"); n != len(destinationsOf) {
				t.Fatalf("%d of %d messages are in quarantine", n, len(destinationsOf))
			}
			s.run("quarantine release ALL")
		}},
	} {
		for to, destinations := range destinationsOf {
			if err := way.send(to); err != nil {
				t.Fatalf("%s to %s: %v", way.name, to, err)
			}
			for _, d := range destinations {
				want[d]++
			}
		}
		if way.finish != nil {
			way.finish()
		}
		s.await(t, "mail by "+way.name+" arrives", want, "anna_school.example", "school")
	}
}

func TestQueuedMailFollowsTheAddressesOfANewlyHostedDomain(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("delivery suspend out/club.example")
	const to = "board@club.example, all@club.example, cas@club.example, other@club.example"
	if err := s.sendByWebmail(t, "jansen", "jansen@provider.example", to); err != nil {
		t.Fatal(err)
	}
	s.run("domain add club.example --account school", "mailbox add cas@club.example --no-password",
		"forward add all@club.example --to a.smit@school.example --to cas@club.example",
		"forward add board@club.example --to anna@school.example --to eva@world.example", "delivery resume out/club.example")
	s.await(t, "the queued mail arrives", map[string]int{"anna_school.example": 1, "smarthost:eva@world.example": 1, "cas_club.example": 1, "office:other@club.example": 1},
		"anna_school.example", "cas_club.example", "school")
}

func TestQueuedMailForANewGroupBouncesOnlyAFullMember(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("delivery suspend out/club.example")
	if err := s.sendByWebmail(t, "jansen", "jansen@provider.example", "team@club.example"); err != nil {
		t.Fatal(err)
	}
	s.run("domain add club.example --account school", "forward add team@club.example --to team@school.example",
		"mailbox set anna@school.example --quota 100B", "delivery resume out/club.example")
	s.await(t, "it arrives, and the bounce joins the copy in Sent", map[string]int{"jansen": 2, "smarthost:eva@world.example": 1},
		"anna_school.example", "school", "jansen")
}

func TestALateBounceDoesNotReachTheNextUserOfAnAddress(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("delivery suspend out/world.example")
	for _, user := range []string{"cas", "dirk", "els", "fien"} {
		address := user + "@school.example"
		s.run("mailbox add --no-password " + address)
		if err := s.sendByWebmail(t, mail.Login(user+"_school.example"), address, "typo@world.example"); err != nil {
			t.Fatal(err)
		}
	}
	s.run("mailbox remove cas@school.example", "mailbox set anna@school.example --add-alias cas", "mailbox set anna@school.example --remove-alias cas",
		"mailbox remove fien@school.example --purge", // she moves to the office server
		"mailbox remove dirk@school.example --purge", "mailbox add dirk@school.example --no-password --alias cas",
		"mailbox remove els@school.example", "mailbox recover els@school.example", "delivery resume out/world.example")
	if err := s.Process().WaitForLog("the sender's mailbox has been purged"); err != nil {
		t.Fatal(err)
	}
	s.await(t, "each bounce joins the copy in Sent", map[string]int{"cas_school.example": 2, "els_school.example": 2, "office:fien@school.example": 1},
		"anna_school.example", "cas_school.example", "dirk_school.example", "els_school.example", "school")
}

func TestQueuedMailKeepsItsAddressRouteWhenTheDomainLeaves(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("delivery suspend account/school")
	if err := s.sendByWebmail(t, "jansen", "jansen@provider.example", "bob+tag@school.example, other@school.example"); err != nil {
		t.Fatal(err)
	}
	s.run("domain set school.example --account jansen --force", "delivery resume account/school")
	s.await(t, "the queued mail arrives", map[string]int{"cloud:bob+tag@school.example": 1, "office:other@school.example": 1})
}

func TestAMailboxDomainReturnsWithItsKindAndAddresses(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("domain add club.example --account school --kind mailbox --addresses info", "mailbox add cas@club.example --no-password",
		"domain remove club.example", "domain add club.example --account school")
	if d, err := s.api.Domain(t.Context(), "club.example"); err != nil || d.Kind != "box" || !slices.Equal(d.Addresses, []string{"info"}) {
		t.Errorf("%+v, %v", d, err)
	}
}

func TestAUsersMailToAGroupLeavesLikeTheirOtherMail(t *testing.T) {
	tier.Integration(t)
	s := startSchool(t)
	s.run("dkim add school.example", "dkim activate school.example bsmtp1 --force", "mailbox add cas@school.example --no-password",
		"forward add cas@school.example --to cas@world.example")
	want := map[string]int{}
	for _, c := range []struct {
		to     string
		remote []string
	}{
		{"cas@school.example", []string{"cas"}},
		{"cas@school.example, team@school.example", []string{"cas", "eva"}},
		{"cas@school.example, parent@world.example", []string{"cas", "parent"}},
		{"parent@world.example, cas@school.example", []string{"cas", "parent"}},
	} {
		if err := s.sendByWebmail(t, "anna_school.example", "anna@school.example", c.to); err != nil {
			t.Fatalf("to %s: %v", c.to, err)
		}
		for _, local := range c.remote {
			want["smarthost:"+local+"@world.example"]++
		}
		s.await(t, "mail to "+c.to+" arrives", want)
		s.sinks.mu.Lock()
		m := s.sinks.last["smarthost:cas@world.example"]
		s.sinks.mu.Unlock()
		if body := string(m.Body); !strings.Contains(m.From, "<anna@school.example>") || !strings.Contains(body, "d=school.example") ||
			strings.Count(body, "Delivered-To:") != 1 {
			t.Errorf("to %s: %s\n%s", c.to, m.From, body)
		}
	}
	if usage := s.CLI("usage", "show", "school", "-o", "json"); !strings.Contains(usage, `"messages_out":4`) {
		t.Errorf("each message must be charged once: %s", usage)
	}
}

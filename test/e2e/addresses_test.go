package e2e

import (
	"fmt"
	"maps"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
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
				c.counts[name+":"+to[strings.IndexByte(to, '<')+1:strings.IndexByte(to, '>')]]++
			}
		}}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { defer conn.Close(); sink.Serve(conn) }()
		}
	}()
	return l.Addr().String()
}

func TestAnAddressMeansTheSameWhereverMailEnters(t *testing.T) {
	sinks, pickupDir := &sinkCounts{counts: map[string]int{}}, filepath.Join(t.TempDir(), "pickup")
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.provider_domains": []string{"provider.example"}, "node.recipient_delimiter": "+-", "relay.srs_domain": "srs.example",
		"delivery.smarthost": sinks.listen(t, "smarthost"), "delivery.resolver": []string{"127.0.0.1:1"}, "filter.ask.resolver": []string{"127.0.0.1:1"},
		"mailbox.imap.listen": []string{}, "mailbox.pop3.listen": []string{},
		"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "relay.pickup.dir": pickupDir, "relay.pickup.world": []string{"*"},
	}))
	s.Start()
	for _, command := range []string{
		"account add school --plan paid --address 127.0.0.1 --route " + sinks.listen(t, "office"),
		"relay server add school 127.0.0.1",
		"domain add school.example --account school --subdomains",
		"mailbox add anna@school.example --no-password --alias a.smit",
		"domain route add bob@school.example --force --to " + sinks.listen(t, "cloud"),
		"forward add team@school.example --to anna@school.example --to eva@world.example",
		"forward add loop@school.example --to loop+again@school.example",
	} {
		s.CLI(strings.Fields(command)...)
	}
	text := func(from string) string { return "From: " + from + "\r\nSubject: Hello\r\n\r\nHello.\r\n" }
	bySMTP := func(addr, from, to string) error {
		return smtp.SendMail(addr, nil, from, []string{to}, []byte(text(from)))
	}
	api := client.Socket(host.System().Net, filepath.Join(s.Data, "admin.sock"))
	sendmail := filepath.Join(t.TempDir(), "sendmail")
	if err := os.Symlink(harness.Program(t), sendmail); err != nil {
		t.Fatal(err)
	}
	t.Setenv("BSMTPD_RELAY_PICKUP_DIR", pickupDir)
	s.CLI("account", "add", "jansen", "--plan", "paid")

	want := map[string]int{}
	for _, way := range []struct {
		name string
		send func(to string) error
	}{
		{"MX", func(to string) error { return bySMTP(s.SMTP(), "", to) }},
		{"submission", func(to string) error { return bySMTP(s.Addr("relay.listen"), "office@school.example", to) }},
		{"webmail", func(to string) error {
			_, err := api.SendLetter(t.Context(), "jansen", wire.Draft{From: "jansen@provider.example", To: to, Subject: "Hello", Text: "Hello."})
			return err
		}},
		{"sendmail", func(to string) error { return harness.Run(t, text("root"), sendmail, to).Err() }},
		{"DSN", func(to string) error { return harness.Run(t, text(to), sendmail, "-f", to, "typo@world.example").Err() }},
	} {
		for to, destinations := range destinationsOf {
			if err := way.send(to); err != nil {
				t.Fatalf("%s to %s: %v", way.name, to, err)
			}
			for _, d := range destinations {
				want[d]++
			}
		}
		harness.Retry(t, "mail by "+way.name+" arrives", func() error {
			sinks.mu.Lock()
			got := maps.Clone(sinks.counts)
			sinks.mu.Unlock()
			for _, login := range []string{"anna_school.example", "school"} {
				got[login] = strings.Count(s.CLI("mailbox", "list", login, "-o", "json"), `"mailbox"`)
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			return nil
		})
	}
}

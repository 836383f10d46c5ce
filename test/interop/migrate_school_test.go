package interop

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const (
	schoolMain = `myhostname = old.provider.example
mydestination =
mynetworks = 127.0.0.0/8 198.51.100.70
recipient_delimiter = +
virtual_mailbox_domains = school.example
virtual_mailbox_maps = inline:{anna@school.example=anna/, bram@school.example=bram/, carla@school.example=carla/}
virtual_alias_maps = inline:{info@school.example=carla@school.example, postmaster@school.example=info@school.example,
  {teachers@school.example = anna@school.example, bram@school.example}}
`
	schoolPasswords = "anna@school.example:{PLAIN}anna's old password\nbram@school.example:{PLAIN}bram's old password\ncarla@school.example:{PLAIN}carla's old password\n"
)

// school is a server to which a Postfix domain with three users has been migrated.
type school struct {
	*server
	world *sink
}

func migrateSchool(t *testing.T) *school {
	dir, zone := t.TempDir(), &harness.DNSServer{}
	cert, key, err := harness.WriteSelfSignedCert(dir, "mx.provider.example")
	requireNoError(t, err, zone.AddTXT("_dmarc.school.example.", "v=DMARC1; p=reject"), zone.AddTXT("school.example.", "v=spf1 mx -all"),
		zone.Add("school.example.", "MX", "10 mx.provider.example."), zone.Add("world.example.", "MX", "10 mx.world.example."))
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	requireNoError(t, err)
	resolver := []string{serveDNS(t, zone, conn)}
	world := &sink{t: t, received: make(chan harness.ReceivedMessage, 10)}
	world.addr = listen(t, "127.0.0.1:0", (&harness.SMTPSink{OnMessage: func(m harness.ReceivedMessage) { world.received <- m }, RejectRcpt: func(to string) string {
		return map[string]string{"typo@world.example": "550 5.1.1 no such user"}[angleAddr(to)]
	}}).Serve)
	s := startServer(t, harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "relay.tls_cert": cert, "relay.tls_key": key,
		"relay.pickup.dir": filepath.Join(dir, "drop"), "mailbox.pop3.listen": []string{"127.0.0.1:0"},
		"delivery.smarthost": world.addr, "delivery.resolver": resolver, "filter.lookups.resolver": resolver})

	writeFile(t, dir+"/main.cf", schoolMain)
	s.CLI("migrate", "postfix", "--from", dir)
	s.CLI("account", "password", "--import", writeFile(t, dir+"/users", schoolPasswords))
	s.CLI("dkim", "add", "school.example")
	s.CLI("dkim", "activate", "school.example", "bsmtp1", "--force")
	return &school{s, world}
}

// submit logs in with a user's old user name and password, and sends a message. It returns the server's rejection.
func (s *school) submit(user, from, subject string, to ...string) error {
	s.t.Helper()
	c, err := smtp.Dial(s.relayAddr())
	requireNoError(s.t, err)
	defer c.Close()
	requireNoError(s.t, c.StartTLS(&tls.Config{InsecureSkipVerify: true}), c.Auth(smtp.PlainAuth("", user+"@school.example", user+"'s old password", "127.0.0.1")))
	err = c.Mail(from)
	for i := 0; i < len(to) && err == nil; i++ {
		err = c.Rcpt(to[i])
	}
	if err != nil {
		return err
	}
	w, err := c.Data()
	requireNoError(s.t, err)
	fmt.Fprintf(w, "From: %s\r\nTo: %s\r\nSubject: %s\r\n\r\nDear all,\r\n", from, strings.Join(to, ", "), subject)
	return w.Close()
}

// expectMail waits until a user has exactly one message for each text, which it must contain.
func (s *school) expectMail(name, user string, texts ...string) {
	s.t.Helper()
	harness.Until(s.t, user+" has mail", func() bool {
		m, err := s.API.UserMailbox(s.t.Context(), "school.example", user+"@school.example")
		return err == nil && m.Messages >= int64(len(texts))
	})
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), name, user+"'s old password", harness.Timeout)
	defer c.Close()
	for i := range c.UIDs() {
		body := string(c.Retrieve(i + 1))
		if n := slices.IndexFunc(texts, func(text string) bool { return strings.Contains(body, text) }); n >= 0 {
			texts = slices.Delete(texts, n, n+1)
		} else {
			s.t.Errorf("%s has unexpected mail:\n%s", name, body)
		}
	}
	if c.Err != nil || len(texts) > 0 {
		s.t.Errorf("%s lacks %q: %v", name, texts, c.Err)
	}
}

func TestMigratedSchoolWorksWithItsOldUserNames(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := migrateSchool(t)
	for _, to := range []string{"teachers@school.example", "postmaster@school.example", "bram+tag@school.example"} {
		expectQueued(t, s.send(newMessage("for "+to, to)))
	}
	for _, to := range []string{"nobody@school.example", "anna_school.example@provider.example", "school.example@provider.example", "mynetworks@provider.example"} {
		if reply := s.send(newMessage("rejected", to)); !strings.HasPrefix(reply, "550 ") {
			t.Errorf("to %s: %s", to, reply)
		}
	}

	var six []string
	for i := range 6 {
		six = append(six, fmt.Sprintf("parent%d@world.example", i))
	}
	for _, c := range []struct{ user, from string }{{"anna", "anna@school.example"}, {"bram", "teachers@school.example"}, {"carla", "info@school.example"}} {
		requireNoError(t, s.submit(c.user, c.from, "to the parents", six...))
		for n := 0; n < len(six); {
			m := s.world.next()
			if n += len(m.To); angleAddr(m.From) != c.from || !strings.Contains(string(m.Body), "d=school.example;") {
				t.Errorf("mail from %s left as %s:\n%s", c.from, m.From, m.Body)
			}
		}
	}

	s.CLI("account", "set", "school.example", "--filtered")
	requireNoError(t, s.submit("anna", "anna@school.example", "to a colleague", "bram@school.example"),
		s.submit("anna", "anna@school.example", "mistyped", "typo@world.example"))
	sendmail := filepath.Join(t.TempDir(), "sendmail")
	requireNoError(t, os.Symlink(harness.Program(t), sendmail),
		harness.Run(t, "Subject: from cron\n\nhi\n", "env", "BSMTPD_RELAY_PICKUP_DIR="+s.Settings["relay.pickup.dir"].(string), sendmail, "teachers@school.example", "carla@school.example").Err())

	s.expectMail("anna@school.example", "anna", "for teachers@", "550 5.1.1 no such user", "from cron")
	s.expectMail("bram@school.example", "bram", "for teachers@", "for bram+tag@", "to a colleague", "from cron")
	s.expectMail("carla_school.example", "carla", "for postmaster@", "from cron")
	if owner, err := s.API.Account(t.Context(), "school.example"); err != nil || owner.Messages > 0 {
		t.Errorf("the account's own mailbox, which nobody reads, has %d messages: %v", owner.Messages, err)
	}
}

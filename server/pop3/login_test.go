package pop3_test

import (
	"crypto/tls"
	"encoding/base64"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/server/mailbox"
	"bsmtpd/test/mailboxtest"
)

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func TestAPasswordFromAfarGoesOverTLSAlone(t *testing.T) {
	story(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.PlaintextFrom = nil }}, func(o *office) {
		c := o.call()
		if known := c.many("CAPA"); strings.Contains(known, "USER") || strings.Contains(known, "SASL") || !strings.Contains(known, "STLS") {
			t.Errorf("in clear it knows %q", known)
		}
		c.say("USER jansen", "-ERR login requires encryption")
		c.say("AUTH PLAIN "+b64("\x00jansen\x00"+mailboxtest.Password), "-ERR login requires encryption")
		c.say("STLS\r\nUSER slipped-in", "+OK")
		c.secure()
		c.say("PASS "+mailboxtest.Password, "-ERR send USER")
		if known := c.many("CAPA"); !strings.Contains(known, "SASL PLAIN") || strings.Contains(known, "STLS") {
			t.Errorf("over TLS it knows %q", known)
		}
		c.say("AUTH PLAIN", "+ ")
		c.say(b64("\x00Jansen\x00"+mailboxtest.Password), "+OK 0 messages")
		c.say("QUIT", "+OK")

		c = &client{Conn: o.Dial(o.Desk.POP3(), true), o: o}
		c.secure()
		c.hear("+OK")
		c.say("auth login", "+ "+b64("Username:"))
		c.say(b64("jansen"), "+ "+b64("Password:"))
		c.say(b64(mailboxtest.Password), "+OK")
	})
}

func TestTheLogTellsWhyAProgramDoesNotGetIn(t *testing.T) {
	var log strings.Builder
	with := mailboxtest.Options{Config: func(c *mailbox.Config) { c.PlaintextFrom = nil }, Deps: func(d *mailbox.Deps) { d.Log = slog.New(slog.NewTextHandler(&log, nil)) }}
	story(t, with, func(o *office) {
		for _, try := range []struct {
			secure bool
			do     func(net.Conn)
			want   string
		}{
			{false, func(c net.Conn) { tls.Client(c, o.TLS).Handshake() }, "select STARTTLS in the mail client, or use the SSL/TLS port"},
			{true, func(c net.Conn) { io.ReadAll(c) }, "select SSL/TLS"},
			{true, func(c net.Conn) {
				tls.Client(c, &tls.Config{ServerName: "other.example", RootCAs: o.TLS.RootCAs}).Handshake()
			}, "trusts the certificate"},
			{false, func(c net.Conn) { io.WriteString(c, "CAPA\r\nQUIT\r\n"); io.ReadAll(c) }, "mailbox.clear_from"},
			{true, func(net.Conn) {}, ""},
		} {
			c := o.Dial(o.Desk.POP3(), try.secure)
			try.do(c)
			c.Close()
			time.Sleep(time.Second)
			if synctest.Wait(); !strings.Contains(log.String(), try.want) || try.want == "" && log.Len() > 0 {
				t.Errorf("the log has %q, want %q", log.String(), try.want)
			}
			log.Reset()
		}
	})
}

func TestWhoGuessesWaitsAndHearsNothingOfWhoIsThere(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		c, began := o.call(), time.Now()
		for _, name := range []string{"jansen", "nobody", "jansen/server"} {
			c.say("USER "+name, "+OK")
			c.say("PASS guess", "-ERR [AUTH] username or password is wrong\r")
		}
		if c.ended(); time.Since(began) < 3*time.Second {
			t.Errorf("three guesses took %s", time.Since(began))
		}
		for i := 0; ; i++ {
			c = o.call()
			c.say("USER jansen", "+OK")
			if said := c.say("PASS "+strings.Repeat("x", i+1), "-ERR"); strings.Contains(said, "[SYS/TEMP] too many wrong passwords") {
				break
			} else if i > 30 {
				t.Fatalf("he still hears %q", said)
			}
		}
	})
}

func TestWhoSpeaksNoPOP3IsSentAway(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		c := o.call()
		for _, line := range []string{"", "RETR 1", "LAST", "APOP a b", "AUTH NTLM", "AUTH PLAIN !", "PASS", "USER", "\x00\xff\r"} {
			c.say(line, "-ERR")
		}
		io.WriteString(c, strings.Repeat("GET / HTTP/1.0\r\n", 100))
		if rest, _ := io.ReadAll(c.r); strings.Count(string(rest), "\n") > 20 {
			t.Errorf("he has heard %q", rest)
		}
		began := time.Now()
		if o.call().ended(); time.Since(began) > 2*time.Minute {
			t.Errorf("who says nothing stayed for %s", time.Since(began))
		}
		o.Mail(box, letter("one"), "jansen@example.net")
		c = o.enter()
		for _, line := range []string{"RETR", "RETR 0", "RETR 2", "RETR -1", "RETR 99999999999999999999", "TOP 1", "TOP 1 -1", "DELE 1 1", "LIST x", "USER jansen"} {
			c.say(line, "-ERR")
		}
		c.many("top  1 99999999999999999999")
	})
}

func TestWhoHasNotLoggedInMakesRoomAndWhoHasDoesNot(t *testing.T) {
	story(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.MaxConnections = 1 }}, func(o *office) {
		idle := o.call()
		c := o.enter()
		idle.ended()
		if said, _ := io.ReadAll(o.Dial(o.Desk.POP3(), false)); !strings.HasPrefix(string(said), "-ERR [SYS/TEMP]") {
			t.Errorf("one too many hears %q", said)
		}
		c.say("QUIT", "+OK")
		synctest.Wait()
		o.enter()
	})
}

func TestBehindALoadBalancerTheClientIsWhoItSays(t *testing.T) {
	story(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.Proxies = []string{"127.0.0.1"} }}, func(o *office) {
		for header, want := range map[string]string{"PROXY TCP4 192.0.2.9 127.0.0.1 4000 110\r\n": "-ERR login requires encryption", "PROXY TCP4 127.0.0.9 127.0.0.1 4000 110\r\n": "+OK send password", "": ""} {
			c := o.Dial(o.Desk.POP3(), false)
			io.WriteString(c, header+"USER jansen\r\nQUIT\r\n")
			if said, _ := io.ReadAll(c); !strings.Contains(string(said), want) || want == "" && len(said) > 0 {
				t.Errorf("behind %q he hears %q", header, said)
			}
		}
	})
}

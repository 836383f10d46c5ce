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

func TestRemoteLoginRequiresTLS(t *testing.T) {
	withServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.PlaintextFrom = nil }}, func(s *testServer) {
		c := s.connect()
		if caps := c.cmdMultiline("CAPA"); strings.Contains(caps, "USER") || strings.Contains(caps, "SASL") || !strings.Contains(caps, "STLS") {
			t.Errorf("in clear it knows %q", caps)
		}
		c.cmd("USER jansen", "-ERR login requires encryption")
		c.cmd("AUTH PLAIN "+b64("\x00jansen\x00"+mailboxtest.Password), "-ERR login requires encryption")
		c.cmd("STLS\r\nUSER slipped-in", "+OK")
		c.startTLS()
		c.cmd("PASS "+mailboxtest.Password, "-ERR send USER")
		if caps := c.cmdMultiline("CAPA"); !strings.Contains(caps, "SASL PLAIN") || strings.Contains(caps, "STLS") {
			t.Errorf("over TLS it knows %q", caps)
		}
		c.cmd("AUTH PLAIN", "+ ")
		c.cmd(b64("\x00Jansen\x00"+mailboxtest.Password), "+OK 0 messages")
		c.cmd("QUIT", "+OK")

		c = &client{Conn: s.Dial(s.Service.POP3(), true), server: s}
		c.startTLS()
		c.expect("+OK")
		c.cmd("auth login", "+ "+b64("Username:"))
		c.cmd(b64("jansen"), "+ "+b64("Password:"))
		c.cmd(b64(mailboxtest.Password), "+OK")
	})
}

func TestOutdatedTLSNeedsASetting(t *testing.T) {
	for _, oldTLS := range []bool{false, true} {
		withServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.LegacyTLS = oldTLS }}, func(s *testServer) {
			conf := s.TLS.Clone()
			conf.MinVersion, conf.MaxVersion = tls.VersionTLS10, tls.VersionTLS10
			c := tls.Client(s.Dial(s.Service.POP3(), true), conf)
			defer c.NetConn().Close()
			if err := c.Handshake(); (err == nil) != oldTLS {
				t.Errorf("legacy_tls %t: the handshake returned %v", oldTLS, err)
			}
		})
	}
}

func TestLogExplainsMissingLogin(t *testing.T) {
	var log strings.Builder
	opts := mailboxtest.Options{Config: func(c *mailbox.Config) { c.PlaintextFrom = nil }, Deps: func(d *mailbox.Deps) { d.Log = slog.New(slog.NewTextHandler(&log, nil)) }}
	withServer(t, opts, func(s *testServer) {
		for _, tc := range []struct {
			secure bool
			do     func(net.Conn)
			want   string
		}{
			{false, func(c net.Conn) { tls.Client(c, s.TLS).Handshake() }, "select STARTTLS in the mail client, or use the SSL/TLS port"},
			{true, func(c net.Conn) { io.ReadAll(c) }, "select SSL/TLS"},
			{true, func(c net.Conn) {
				tls.Client(c, &tls.Config{ServerName: "other.example", RootCAs: s.TLS.RootCAs}).Handshake()
			}, "trusts the certificate"},
			{true, func(c net.Conn) {
				tls.Client(c, &tls.Config{ServerName: mailboxtest.Hostname, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}).Handshake()
			}, "set mailbox.legacy_tls"},
			{false, func(c net.Conn) { io.WriteString(c, "CAPA\r\nQUIT\r\n"); io.ReadAll(c) }, "mailbox.plaintext_auth_networks"},
			{true, func(net.Conn) {}, ""},
		} {
			c := s.Dial(s.Service.POP3(), tc.secure)
			tc.do(c)
			c.Close()
			time.Sleep(time.Second)
			if synctest.Wait(); !strings.Contains(log.String(), tc.want) || tc.want == "" && log.Len() > 0 {
				t.Errorf("the log has %q, want %q", log.String(), tc.want)
			}
			log.Reset()
		}
	})
}

func TestWrongPasswordsAreThrottledAndRevealNoAccounts(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		c, start := s.connect(), time.Now()
		for _, name := range []string{"jansen", "nobody", "jansen/server"} {
			c.cmd("USER "+name, "+OK")
			c.cmd("PASS guess", "-ERR [AUTH] username or password is wrong\r")
		}
		if c.expectClosed(); time.Since(start) < 3*time.Second {
			t.Errorf("three guesses took %s", time.Since(start))
		}
		for i := 0; ; i++ {
			c = s.connect()
			c.cmd("USER jansen", "+OK")
			if response := c.cmd("PASS "+strings.Repeat("x", i+1), "-ERR"); strings.Contains(response, "[SYS/TEMP] too many wrong passwords") {
				break
			} else if i > 30 {
				t.Fatalf("still not throttled: %q", response)
			}
		}
	})
}

func TestInvalidCommandsDisconnect(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		c := s.connect()
		for _, line := range []string{"", "RETR 1", "LAST", "APOP a b", "AUTH NTLM", "AUTH PLAIN !", "PASS", "USER", "\x00\xff\r"} {
			c.cmd(line, "-ERR")
		}
		io.WriteString(c, strings.Repeat("GET / HTTP/1.0\r\n", 100))
		if rest, _ := io.ReadAll(c.r); strings.Count(string(rest), "\n") > 20 {
			t.Errorf("too many replies before the disconnect: %q", rest)
		}
		start := time.Now()
		if s.connect().expectClosed(); time.Since(start) > 2*time.Minute {
			t.Errorf("a silent client stayed connected for %s", time.Since(start))
		}
		s.Enqueue(mailboxQueue, message("one"), "jansen@example.net")
		c = s.login()
		for _, line := range []string{"RETR", "RETR 0", "RETR 2", "RETR -1", "RETR 99999999999999999999", "TOP 1", "TOP 1 -1", "DELE 1 1", "LIST x", "USER jansen"} {
			c.cmd(line, "-ERR")
		}
		c.cmdMultiline("top  1 99999999999999999999")
	})
}

func TestOnlyUnauthenticatedClientsAreEvicted(t *testing.T) {
	withServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.MaxConnections = 1 }}, func(s *testServer) {
		idle := s.connect()
		c := s.login()
		idle.expectClosed()
		if response, _ := io.ReadAll(s.Dial(s.Service.POP3(), false)); !strings.HasPrefix(string(response), "-ERR [SYS/TEMP]") {
			t.Errorf("the connection over the limit got %q", response)
		}
		c.cmd("QUIT", "+OK")
		synctest.Wait()
		s.login()
	})
}

func TestProxyHeaderSetsTheClientAddress(t *testing.T) {
	const version2 = "\r\n\r\n\x00\r\nQUIT\n"
	withServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.Proxies = []string{"127.0.0.1"} }}, func(s *testServer) {
		for header, want := range map[string]string{
			"PROXY TCP4 192.0.2.9 127.0.0.1 4000 110\r\n":   "-ERR login requires encryption",
			"PROXY TCP6 2001:db8::9 127.0.0.1 4000 110\r\n": "-ERR login requires encryption", // from nginx
			"PROXY TCP4 127.0.0.9 127.0.0.1 4000 110\r\n":   "+OK send password",
			version2 + "\x20\x11\x00\x00":                   "+OK send password", // a health check without addresses
			"":                                              "",
		} {
			c := s.Dial(s.Service.POP3(), false)
			io.WriteString(c, header+"USER jansen\r\nQUIT\r\n")
			if response, _ := io.ReadAll(c); !strings.Contains(string(response), want) || want == "" && len(response) > 0 {
				t.Errorf("with PROXY header %q: got %q", header, response)
			}
		}
	})
}

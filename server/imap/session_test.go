package imap_test

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/server/imap"
	"bsmtpd/server/mailbox"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/mailboxtest"
)

const loginCommand = `LOGIN jansen "` + mailboxtest.Password + `"`

// largeMessage returns a message of about size bytes that ends with the word "einde".
func largeMessage(size int) string {
	return "Subject: large\r\n\r\n" + strings.Repeat(strings.Repeat("x", 98)+"\r\n", size/100) + "einde\r\n"
}

// withSimulatedServer runs test against a server with a simulated clock and network link.
func withSimulatedServer(t *testing.T, line simnet.Link, test func(*testing.T, *testServer)) {
	synctest.Test(t, func(t *testing.T) {
		network, addr := simnet.New(), netip.MustParseAddr("127.0.0.1")
		network.SetLinkBetween(addr, addr, line)
		test(t, newTestServer(t, mailboxtest.Options{Net: network.AddMachine(addr)}))
	})
}

func TestAPasswordWaitsForTLS(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.PlaintextFrom = nil }})
	c := s.dial(false)
	c.wantContains(c.readResponse(), "STARTTLS LOGINDISABLED]")
	c.want(`ID ("name" "Outlook")`, "* ID (", "a OK")
	c.want("XYZZY", "a BAD")
	c.want(loginCommand, "a NO [PRIVACYREQUIRED]")
	c.want("STARTTLS\r\nb LOGOUT", "a OK") // LOGOUT is injected by an attacker
	c.startTLS(s.TLS)
	if got := c.want("CAPABILITY", "AUTH=PLAIN", "a OK"); strings.Contains(got, "STARTTLS") {
		t.Error(got)
	}
	c.want("AUTHENTICATE PLAIN", "+ \r\n")
	c.send(base64.StdEncoding.EncodeToString([]byte("\x00jansen\x00"+mailboxtest.Password)) + "\r\n")
	c.wantContains(c.readResponse(), "a OK [CAPABILITY", "APPENDLIMIT=")

	c = s.dial(true)
	c.want("LOGIN jansen {13}", "+ ")
	c.send(mailboxtest.Password + "\r\n")
	c.wantContains(c.readResponse(), "a OK")
	c.wantContains(c.do("LOGOUT")+c.readResponse(), "* BYE", "a OK", closedMarker)
}

func TestFailedLoginsAndSilenceDisconnect(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		c := s.dial(false)
		for range imap.MaxLoginFailures {
			c.want("LOGIN jansen guess", "a NO [AUTHENTICATIONFAILED]")
		}
		c.wantContains(c.readUntil(), "* BYE too many failed logins")

		c, start := s.dial(false), time.Now()
		if c.wantContains(c.readUntil(), "* BYE disconnected for inactivity"); time.Since(start) > imap.LoginTimeout+time.Second {
			t.Errorf("an unauthenticated client stayed connected for %v", time.Since(start))
		}
	})
}

func TestRejectedLiteralIsNeverExecuted(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.MaxMessage = 64 << 10 }})
	c := s.login("INBOX")
	literal := func(padding int) string {
		text := strings.Repeat("x", padding) + "\r\nb DELETE Archive\r\n"
		return fmt.Sprintf("{%d+}\r\n%s", len(text), text)
	}
	for _, x := range []struct{ command, answer string }{
		{"APPEND Nergens " + literal(0), "NO [TRYCREATE]"},
		{"APPEND INBOX " + literal(70_000), "NO [TOOBIG]"},
		{"APPEND INBOX (( " + literal(0), "BAD"},
		{`APPEND INBOX "31-Feb-2007 00:00:00 +0000" ` + literal(0), "BAD"},
		{"APPEND INBOX " + literal(0) + " " + literal(0), "BAD"},
		{"APPEND INBOX {2147483648}", "NO [TOOBIG]"},
		{"APPEND INBOX {0+}\r\n", "NO"},
		{"SEARCH TEXT " + literal(70_000) + " TEXT " + literal(0), "NO [TOOBIG]"},
		{"XYZZY " + literal(0), "BAD"},
		{`SELECT "INBOX`, "BAD"},
		{"SEARCH " + strings.Repeat("(", 20_000), "NO [LIMIT]"},
		{"SEARCH " + strings.Repeat("NOT ", 10_000) + "ALL", "NO [LIMIT]"},
		{"SEARCH " + strings.Repeat("TEXT x ", 1000) + "ALL", "NO [LIMIT]"},
		{"UID", "BAD"},
	} {
		c.want(x.command, "a "+x.answer)
		if got := c.do("STATUS Archive (MESSAGES)"); got != "* STATUS \"Archive\" (MESSAGES 0)\r\na OK STATUS completed\r\n" {
			t.Fatalf("after %.40q: %q", x.command, got)
		}
	}
}

func TestWhatDoesNotEndEndsTheConnection(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		for _, text := range []string{"a SEARCH " + strings.Repeat("x", imap.MaxCommandBytes+4096), "a APPEND INBOX {2147483648+}\r\n"} {
			c := s.login("INBOX")
			c.send(text)
			c.wantContains(c.readUntil(), "* BYE [TOOBIG]")
		}
	})
}

func TestOverQuotaOrPartialAppendStoresNothing(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.PutAccount(directory.Account{Login: "jansen", Quota: 1 << 20})
	c := s.login("INBOX")
	c.want("APPEND INBOX {2000000}", "a NO [OVERQUOTA]")
	c.want("APPEND INBOX {12}", "+ ")
	c.send("Subject: x\r\n") // omit the CRLF that ends the command
	c.conn.(interface{ CloseWrite() error }).CloseWrite()
	c.readUntil()
	s.login("INBOX").want("STATUS INBOX (MESSAGES)", "MESSAGES 0")
}

func TestQuotaOmitsThePartForPushedMail(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.PutAccount(directory.Account{Login: "jansen", Quota: 1000 << 10})
	domain := directory.PutDomain{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}
	if _, err := command.Propose(t.Context(), s.Node, directory.PutDomains{Items: []directory.PutDomain{domain}, By: "test"}); err != nil {
		t.Fatal(err)
	}
	c := s.login("INBOX")
	c.want("GETQUOTAROOT INBOX", "(STORAGE 0 900)")
	c.want("APPEND INBOX {950000}", "a NO [OVERQUOTA]")
}

func TestIdleSendsUpdatesUntilPasswordChanges(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		c, busy := s.login("INBOX"), s.login("INBOX")
		c.want("IDLE", "+ ")
		start := time.Now()
		s.deliver("Subject: one\n")
		c.wantContains(c.readResponse(), "* 1 EXISTS")
		busy.do("NOOP")
		busy.want(`STORE 1 +FLAGS (\Deleted)`, "a OK")
		c.wantContains(c.readResponse(), `* 1 FETCH (UID 1 FLAGS (\Deleted))`)
		busy.want("EXPUNGE", "a OK")
		if c.wantContains(c.readResponse(), "* 1 EXPUNGE"); time.Since(start) >= imap.IdlePollInterval {
			t.Errorf("news took %v", time.Since(start))
		}
		c.wantContains(c.readResponse(), "* OK still here")
		c.send("done\r\n")
		c.wantContains(c.readResponse(), "a OK")

		c.want("IDLE", "+ ")
		s.SetPassword("jansen", "another horse")
		c.wantContains(c.readUntil(), "* BYE the password has changed")
		busy.want("NOOP", "* BYE the password has changed", closedMarker)
	})
}

func TestANodeThatStopsSaysSo(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	c, idle := s.login("INBOX"), s.login("INBOX")
	idle.want("IDLE", "+ ")
	s.stop()
	c.wantContains(c.readUntil(), "* BYE [UNAVAILABLE]")
	idle.wantContains(idle.readUntil(), "* BYE [UNAVAILABLE]")
}

func TestAModemHasAllTheTimeItNeeds(t *testing.T) {
	withSimulatedServer(t, simnet.Link{Rate: 300, Window: 8 << 10}, func(t *testing.T, s *testServer) {
		c, text, start := s.login("INBOX"), largeMessage(800_000), time.Now()
		c.appendMessage("INBOX", text)
		if c.want("FETCH 1 BODY[]", text, "a OK"); time.Since(start) < 2*imap.ReadTimeout {
			t.Errorf("the transfer was too fast to test the timeout: %v", time.Since(start))
		}
	})
}

func TestALargeMessageComesInPiecesInAnyOrder(t *testing.T) {
	c, text := newTestServer(t, mailboxtest.Options{}).login("INBOX"), largeMessage(3*imap.MaxBufferedBytes)
	c.appendMessage("INBOX", text)
	for _, from := range []int{0, 70_000, 140_000, 5} {
		piece := text[from:min(from+70_000, len(text))]
		c.want(fmt.Sprintf("FETCH 1 BODY.PEEK[]<%d.70000>", from), fmt.Sprintf("{%d}\r\n%s)", len(piece), piece))
	}
	c.want("FETCH 1 (BODY[TEXT] BODY[HEADER.FIELDS (Subject)])", text[18:], "{18}\r\nSubject: large\r\n\r\n)")
	c.want("SEARCH BODY einde", "* SEARCH 1")
}

func TestInterruptedFetchNeverAppearsComplete(t *testing.T) {
	withSimulatedServer(t, simnet.Link{Window: 8 << 10}, func(t *testing.T, s *testServer) {
		c, other, text := s.login("INBOX"), s.login("INBOX"), largeMessage(3<<20)
		other.appendMessage("INBOX", text)
		c.do("NOOP")

		c.send("a FETCH 1 BODY[]\r\n")
		io.CopyN(io.Discard, c.r, 1000)
		c.conn.Close()
		time.Sleep(time.Second)
		other.want("FETCH 1 FLAGS", "FLAGS ()") // a client would not refetch a message marked \Seen

		c = s.login("INBOX")
		c.send("a FETCH 1 BODY[]\r\n")
		synctest.Wait()
		other.want(`STORE 1 FLAGS (\Deleted)`, "a OK")
		other.want("EXPUNGE", "a OK")
		time.Sleep(5 * time.Minute)
		got := c.readUntil("a ")
		if _, received, _ := strings.Cut(strings.TrimSuffix(got, closedMarker), "}\r\n"); !strings.HasPrefix(text, received) && !strings.HasPrefix(received, text+")") {
			t.Errorf("the text ends with %q", got[len(got)-100:])
		}
		t.Logf("%d of %d bytes came", len(got), len(text))
	})
}

func TestSearchTimesOutWaitingForScanSlot(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		s.deliver("Subject: one\n")
		for range imap.MaxConcurrentScans {
			s.protocol.ScanSlots() <- struct{}{}
		}
		c := s.login("INBOX")
		c.want("SEARCH UNSEEN", "* SEARCH 1")
		c.want("SEARCH TEXT one", "* OK still searching", "a NO [LIMIT]")
		<-s.protocol.ScanSlots()
		c.want("SEARCH TEXT one", "* SEARCH 1")
	})
}

func TestExpensiveFetchNeedsScanSlot(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		c, text := s.login("INBOX"), largeMessage(3*imap.MaxBufferedBytes)
		c.appendMessage("INBOX", text)
		for range imap.MaxConcurrentScans {
			s.protocol.ScanSlots() <- struct{}{}
		}
		c.want("FETCH 1 (ENVELOPE BODY.PEEK[])", text, "a OK")
		for _, command := range []string{"FETCH 1 BODY.PEEK[]<150000.1>", "FETCH 1 BODYSTRUCTURE"} {
			start := time.Now()
			time.AfterFunc(time.Minute, func() { <-s.protocol.ScanSlots() })
			if c.want(command, "a OK"); time.Since(start) < time.Minute {
				t.Errorf("%s has not waited", command)
			}
			s.protocol.ScanSlots() <- struct{}{}
		}
	})
}

func TestWhatIsMeantForAFolderThatDoesNotOpenSparesTheOneBefore(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.deliver("Subject: one\n")
	c := s.login("INBOX")
	for _, command := range []string{`SELECT "R&D"`, `STORE 1:* +FLAGS (\Deleted)`, "EXPUNGE", "MOVE 1:* Trash"} {
		c.do(command)
	}
	c.want("SELECT INBOX", "* 1 EXISTS")
}

func TestASilentConnectionEndsWhenItsPasswordChanges(t *testing.T) {
	withSimulatedServer(t, simnet.Link{}, func(t *testing.T, s *testServer) {
		c := s.login("INBOX")
		time.Sleep(time.Second)
		s.SetPassword("jansen", "another horse")
		changed := time.Now()
		if c.wantContains(c.readUntil(), "* BYE the password has changed", closedMarker); time.Since(changed) > 10*time.Second {
			t.Errorf("the connection ended after %v", time.Since(changed))
		}
	})
}

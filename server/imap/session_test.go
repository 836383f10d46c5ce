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
	"bsmtpd/server/imap"
	"bsmtpd/server/mailbox"
	"bsmtpd/simtest"
	"bsmtpd/test/mailboxtest"
)

const login = `LOGIN jansen "` + mailboxtest.Password + `"`

// large is a message of about so many bytes, with a word at its end.
func large(size int) string {
	return "Subject: large\r\n\r\n" + strings.Repeat(strings.Repeat("x", 98)+"\r\n", size/100) + "einde\r\n"
}

// inBubble gives an office whose time and line are simulated.
func inBubble(t *testing.T, line simtest.Line, story func(*testing.T, *office)) {
	synctest.Test(t, func(t *testing.T) {
		network, here := simtest.NewNet(), netip.MustParseAddr("127.0.0.1")
		network.SetLineBetween(here, here, line)
		story(t, newOffice(t, mailboxtest.Options{Net: network.Machine(here)}))
	})
}

func TestAPasswordWaitsForTLS(t *testing.T) {
	o := newOffice(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.ClearFrom = nil }})
	c := o.dial(false)
	c.has(c.response(), "STARTTLS LOGINDISABLED]")
	c.want(`ID ("name" "Outlook")`, "* ID (", "a OK")
	c.want("XYZZY", "a BAD")
	c.want(login, "a NO [PRIVACYREQUIRED]")
	c.want("STARTTLS\r\nb LOGOUT", "a OK") // a stranger on the line has added that
	c.beginTLS(o.TLS)
	if got := c.want("CAPABILITY", "AUTH=PLAIN", "a OK"); strings.Contains(got, "STARTTLS") {
		t.Error(got)
	}
	c.want("AUTHENTICATE PLAIN", "+ \r\n")
	c.send(base64.StdEncoding.EncodeToString([]byte("\x00jansen\x00"+mailboxtest.Password)) + "\r\n")
	c.has(c.response(), "a OK [CAPABILITY", "APPENDLIMIT=")

	c = o.dial(true)
	c.want("LOGIN jansen {13}", "+ ")
	c.send(mailboxtest.Password + "\r\n")
	c.has(c.response(), "a OK")
	c.has(c.do("LOGOUT")+c.response(), "* BYE", "a OK", closed)
}

func TestWhoGuessesOrSaysNothingIsSentAway(t *testing.T) {
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		c := o.dial(false)
		for range imap.MaxLogins {
			c.want("LOGIN jansen guess", "a NO [AUTHENTICATIONFAILED]")
		}
		c.has(c.until(), "* BYE too many failed logins")

		c, began := o.dial(false), time.Now()
		if c.has(c.until(), "* BYE disconnected for inactivity"); time.Since(began) > imap.LoginWithin+time.Second {
			t.Errorf("a stranger could stay for %v", time.Since(began))
		}
	})
}

func TestTheTextOfARefusedCommandIsNeverDone(t *testing.T) {
	o := newOffice(t, mailboxtest.Options{Config: func(c *mailbox.Config) { c.MaxMessage = 64 << 10 }})
	c := o.login("INBOX")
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
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		for _, text := range []string{"a SEARCH " + strings.Repeat("x", imap.MaxCommand+4096), "a APPEND INBOX {2147483648+}\r\n"} {
			c := o.login("INBOX")
			c.send(text)
			c.has(c.until(), "* BYE [TOOBIG]")
		}
	})
}

func TestAMessageIsNotAskedForWithoutRoomNorKeptInPart(t *testing.T) {
	o := newOffice(t, mailboxtest.Options{})
	o.Account(directory.Account{Login: "jansen", Quota: 1 << 20})
	c := o.login("INBOX")
	c.want("APPEND INBOX {2000000}", "a NO [OVERQUOTA]")
	c.want("APPEND INBOX {12}", "+ ")
	c.send("Subject: x\r\n") // and not the end of the command
	c.conn.(interface{ CloseWrite() error }).CloseWrite()
	c.until()
	o.login("INBOX").want("STATUS INBOX (MESSAGES)", "MESSAGES 0")
}

func TestWhoIdlesHearsNewsUntilHisPasswordIsAnother(t *testing.T) {
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		c, busy := o.login("INBOX"), o.login("INBOX")
		c.want("IDLE", "+ ")
		began := time.Now()
		o.keep("Subject: one\n")
		c.has(c.response(), "* 1 EXISTS")
		busy.do("NOOP")
		busy.want(`STORE 1 +FLAGS (\Deleted)`, "a OK")
		c.has(c.response(), `* 1 FETCH (UID 1 FLAGS (\Deleted))`)
		busy.want("EXPUNGE", "a OK")
		if c.has(c.response(), "* 1 EXPUNGE"); time.Since(began) >= imap.LookEvery {
			t.Errorf("news took %v", time.Since(began))
		}
		c.has(c.response(), "* OK still here")
		c.send("done\r\n")
		c.has(c.response(), "a OK")

		c.want("IDLE", "+ ")
		o.SetPassword("jansen", "another horse")
		c.has(c.until(), "* BYE the password has changed")
		busy.want("NOOP", "* BYE the password has changed", closed)
	})
}

func TestANodeThatStopsSaysSo(t *testing.T) {
	o := newOffice(t, mailboxtest.Options{})
	c, idle := o.login("INBOX"), o.login("INBOX")
	idle.want("IDLE", "+ ")
	o.stop()
	c.has(c.until(), "* BYE [UNAVAILABLE]")
	idle.has(idle.until(), "* BYE [UNAVAILABLE]")
}

func TestAModemHasAllTheTimeItNeeds(t *testing.T) {
	inBubble(t, simtest.Line{Rate: 300, Window: 8 << 10}, func(t *testing.T, o *office) {
		c, text, began := o.login("INBOX"), large(800_000), time.Now()
		c.store("INBOX", text)
		if c.want("FETCH 1 BODY[]", text, "a OK"); time.Since(began) < 2*imap.ReadLimit {
			t.Errorf("the line is too fast to tell: %v", time.Since(began))
		}
	})
}

func TestALargeMessageComesInPiecesInAnyOrder(t *testing.T) {
	c, text := newOffice(t, mailboxtest.Options{}).login("INBOX"), large(3*imap.SmallText)
	c.store("INBOX", text)
	for _, from := range []int{0, 70_000, 140_000, 5} {
		piece := text[from:min(from+70_000, len(text))]
		c.want(fmt.Sprintf("FETCH 1 BODY.PEEK[]<%d.70000>", from), fmt.Sprintf("{%d}\r\n%s)", len(piece), piece))
	}
	c.want("FETCH 1 (BODY[TEXT] BODY[HEADER.FIELDS (Subject)])", text[18:], "{18}\r\nSubject: large\r\n\r\n)")
	c.want("SEARCH BODY einde", "* SEARCH 1")
}

func TestATextThatBreaksOffNeverLooksWhole(t *testing.T) {
	inBubble(t, simtest.Line{Window: 8 << 10}, func(t *testing.T, o *office) {
		c, other, text := o.login("INBOX"), o.login("INBOX"), large(3<<20)
		other.store("INBOX", text)
		c.do("NOOP")

		c.send("a FETCH 1 BODY[]\r\n")
		io.CopyN(io.Discard, c.r, 1000)
		c.conn.Close()
		time.Sleep(time.Second)
		other.want("FETCH 1 FLAGS", "FLAGS ()") // he would not ask again for one that is seen

		c = o.login("INBOX")
		c.send("a FETCH 1 BODY[]\r\n")
		synctest.Wait()
		other.want(`STORE 1 FLAGS (\Deleted)`, "a OK")
		other.want("EXPUNGE", "a OK")
		time.Sleep(5 * time.Minute)
		got := c.until("a ")
		if _, came, _ := strings.Cut(strings.TrimSuffix(got, closed), "}\r\n"); !strings.HasPrefix(text, came) && !strings.HasPrefix(came, text+")") {
			t.Errorf("the text ends with %q", got[len(got)-100:])
		}
		t.Logf("%d of %d bytes came", len(got), len(text))
	})
}

func TestASearchWaitsForItsTurnButNotForEver(t *testing.T) {
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		o.keep("Subject: one\n")
		for range imap.MaxSearching {
			o.protocol.Searching() <- struct{}{}
		}
		c := o.login("INBOX")
		c.want("SEARCH UNSEEN", "* SEARCH 1")
		c.want("SEARCH TEXT one", "* OK still searching", "a NO [LIMIT]")
		<-o.protocol.Searching()
		c.want("SEARCH TEXT one", "* SEARCH 1")
	})
}

func TestWhoHasMuchReadAndLittleSentTakesTurns(t *testing.T) {
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		c, text := o.login("INBOX"), large(3*imap.SmallText)
		c.store("INBOX", text)
		for range imap.MaxSearching {
			o.protocol.Searching() <- struct{}{}
		}
		c.want("FETCH 1 (ENVELOPE BODY.PEEK[])", text, "a OK")
		for _, command := range []string{"FETCH 1 BODY.PEEK[]<150000.1>", "FETCH 1 BODYSTRUCTURE"} {
			began := time.Now()
			time.AfterFunc(time.Minute, func() { <-o.protocol.Searching() })
			if c.want(command, "a OK"); time.Since(began) < time.Minute {
				t.Errorf("%s has not waited", command)
			}
			o.protocol.Searching() <- struct{}{}
		}
	})
}

func TestWhatIsMeantForAFolderThatDoesNotOpenSparesTheOneBefore(t *testing.T) {
	o := newOffice(t, mailboxtest.Options{})
	o.keep("Subject: one\n")
	c := o.login("INBOX")
	for _, command := range []string{`SELECT "R&D"`, `STORE 1:* +FLAGS (\Deleted)`, "EXPUNGE", "MOVE 1:* Trash"} {
		c.do(command)
	}
	c.want("SELECT INBOX", "* 1 EXISTS")
}

func TestASilentConnectionEndsWhenItsPasswordChanges(t *testing.T) {
	inBubble(t, simtest.Line{}, func(t *testing.T, o *office) {
		c := o.login("INBOX")
		time.Sleep(time.Second)
		o.SetPassword("jansen", "another horse")
		changed := time.Now()
		if c.has(c.until(), "* BYE the password has changed", closed); time.Since(changed) > 10*time.Second {
			t.Errorf("the connection ended after %v", time.Since(changed))
		}
	})
}

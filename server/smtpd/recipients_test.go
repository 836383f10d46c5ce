package smtpd

import (
	"bytes"
	"fmt"
	"testing"
)

func TestTenThousandRecipients(t *testing.T) {
	f := newFixture(t).serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<list@world.example>", "250")
	go func() {
		var b bytes.Buffer
		for i := range 10_000 {
			fmt.Fprintf(&b, "RCPT TO:<r%d@customer.example>\r\n", i)
		}
		b.WriteString("DATA\r\n")
		c.Write(b.Bytes())
	}()
	for i := range 10_000 {
		if i < 1000 {
			c.want("250 2.1.5")
		} else {
			c.want("452 4.5.3")
		}
	}
	c.want("354")
	c.cmd(".", "250 2.0.0 queued")
	c.cmd("QUIT", "221")
	if m := f.stored(); len(m) != 1 || len(m[0].Targets) != 1 || len(m[0].Targets[0].To) != 1000 {
		t.Errorf("stored %d messages", len(m))
	}
	f.wantClean()
}

// An address that is named again is no further recipient, but go-smtp remembers
// it each time.
func TestTheSameRecipientCannotBeNamedForEver(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxRecipients = 100
	f.serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	for i := range 210 {
		want := "250 2.1.5"
		if i >= 200 {
			want = "452 4.5.3"
		}
		c.cmd("RCPT TO:<"+customerRcpt+">", want)
	}
}

// RFC 5321 section 4.5.1: there is a postmaster, also on a server that was started a minute ago and on one that
// has lost its data; nobody else's mail goes his way.
func TestPostmasterHasDefaultMailbox(t *testing.T) {
	for _, lagging := range []bool{false, true} {
		f := newFixture(t)
		f.lagging, f.emptyDirectory = lagging, lagging
		f.serve()
		c := f.hello()
		defer c.Close()
		rcpts := []string{"<Postmaster>", "<POSTMASTER@MX.example>", "<postmaster@provider.example>"}
		if lagging {
			rcpts = rcpts[:2]
		}
		for i, rcpt := range rcpts {
			c.cmd("MAIL FROM:<anna@a.example>", "250")
			c.cmd("RCPT TO:"+rcpt, "250")
			c.cmd("RCPT TO:<postmaster@elsewhere.example>", map[bool]string{false: "554 5.7.1", true: "451 4.3.0"}[lagging])
			c.cmd("DATA", "354")
			c.cmd(".", "250")
			if m := f.stored(); len(m) != i+1 || m[i].Targets[0].Queue != "mailbox/postmaster" {
				t.Errorf("%s: %+v", rcpt, m)
			}
		}
	}
}

// A first configuration names an address for the postmaster, and its account is made later: nobody who writes
// to him meanwhile hears that there is no such mailbox.
func TestPostmasterMailboxIsUsedUntilAddressExists(t *testing.T) {
	f := newFixture(t)
	f.cfg.Postmaster = "postmaster@provider.example"
	f.serve()
	c := f.hello()
	defer c.Close()
	for i, rcpt := range []string{"<postmaster>", "<postmaster@mx.example>", "<postmaster@provider.example>"} {
		c.cmd("MAIL FROM:<anna@a.example>", "250")
		c.cmd("RCPT TO:<nobody@provider.example>", "550 5.1.1")
		c.cmd("RCPT TO:"+rcpt, "250")
		c.cmd("DATA", "354")
		c.cmd(".", "250")
		if m := f.stored(); len(m) != i+1 || m[i].Targets[0].Queue != "mailbox/postmaster" {
			t.Errorf("%s: %+v", rcpt, m)
		}
	}
}

// Local parts at the provider's domains have no case, nor has that one.
func TestTheAddressOfThePostmasterHasNoCase(t *testing.T) {
	f := newFixture(t)
	f.cfg.Postmaster = "desk@provider.example"
	f.serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<anna@a.example>", "250")
	c.cmd("RCPT TO:<Desk@Provider.example>", "250")
}

// RFC 2142 section 4: complaints arrive, whoever reads the postmaster's mail. Who has the name abuse gets them himself.
func TestComplaintsArrive(t *testing.T) {
	for postmaster, want := range map[string]string{"": "mailbox/postmaster", "jansen@provider.example": "mailbox/jansen"} {
		f := newFixture(t)
		f.cfg.Postmaster = postmaster
		f.serve()
		c := f.hello()
		defer c.Close()
		for i, rcpt := range []string{"Abuse@provider.example", "abuse@MX.example", "postmaster@provider.example", "abuse@customer.example"} {
			c.cmd("MAIL FROM:<anna@a.example>", "250")
			c.cmd("RCPT TO:<nobody@provider.example>", "550 5.1.1")
			c.cmd("RCPT TO:<"+rcpt+">", "250")
			c.cmd("DATA", "354")
			c.cmd(".", "250")
			if i == 3 {
				want = "account/jansen"
			}
			if m := f.stored(); len(m) != i+1 || string(m[i].Targets[0].Queue) != want {
				t.Errorf("postmaster %q, %s: %+v", postmaster, rcpt, m[len(m)-1].Targets)
			}
		}
	}
}

// An @ within quotes is no part of the domain; go-smtp takes the quotes off.
func TestQuotesDoNotOpenTheRelay(t *testing.T) {
	f := newFixture(t).serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	c.cmd(`RCPT TO:<"a@customer.example"@elsewhere.example>`, "554 5.7.1")
	c.cmd(`RCPT TO:<a@elsewhere.example@customer.example>`, "501 5.5.2")
	c.cmd(`RCPT TO:<"a@elsewhere.example"@customer.example>`, "250")
	c.cmd("DATA", "354")
	c.cmd(".", "250")
	if to := f.stored()[0].Targets[0].To[0].Address; to != `"a@elsewhere.example"@customer.example` {
		t.Errorf("stored for %s", to)
	}
}

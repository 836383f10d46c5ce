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

// A duplicate recipient does not count toward max_recipients, but go-smtp stores every one.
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

// Postmaster mail is accepted (RFC 5321 section 4.5.1) even on a new server or after data loss. The postmaster of a
// remote domain is not included.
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

// On a new installation, the postmaster address is configured before its account exists. Postmaster mail must not
// be rejected meanwhile.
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

// The server's hostname is often below a hosted domain. That domain's subdomains must not capture postmaster mail.
func TestSubdomainsDoNotCapturePostmasterMail(t *testing.T) {
	for postmaster, want := range map[string]string{"": "mailbox/postmaster", "jansen@provider.example": "mailbox/jansen", "postmaster@mx.example": "account/piet"} {
		f := newFixture(t)
		f.cfg.Postmaster, f.hostedSubdomain = postmaster, "mx.example"
		f.serve()
		c := f.hello()
		defer c.Close()
		for i, rcpt := range []string{"Postmaster", "postmaster@mx.example", "abuse@MX.example", "info@mx.example"} {
			c.cmd("MAIL FROM:<anna@a.example>", "250")
			c.cmd("RCPT TO:<"+rcpt+">", "250")
			c.cmd("DATA", "354")
			c.cmd(".", "250")
			if i == 3 {
				want = "account/piet"
			}
			if got := f.stored()[i].Targets[0].Queue; string(got) != want {
				t.Errorf("postmaster %q, %s: queue %s, want %s", postmaster, rcpt, got, want)
			}
		}
	}
}

// The postmaster address is case-insensitive, like all local parts at the provider's domains.
func TestTheAddressOfThePostmasterHasNoCase(t *testing.T) {
	f := newFixture(t)
	f.cfg.Postmaster = "desk@provider.example"
	f.serve()
	c := f.hello()
	defer c.Close()
	c.cmd("MAIL FROM:<anna@a.example>", "250")
	c.cmd("RCPT TO:<Desk@Provider.example>", "250")
}

// Mail for abuse (RFC 2142 section 4) goes to the postmaster, unless the address belongs to an account.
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

// A quoted @ does not start the domain, although go-smtp strips the quotes.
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

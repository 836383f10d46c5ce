package interop

import (
	"os"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// setUsers has those whom a customer's server knows, at jansen.example.
func (p *postfix) setUsers(names ...string) {
	p.t.Helper()
	text, err := os.ReadFile(p.dir + "/etc/main.cf")
	if err != nil {
		p.t.Fatal(err)
	}
	list := ""
	for _, n := range names {
		list += n + "@jansen.example=x, "
	}
	main, _, _ := strings.Cut(strings.Replace(string(text), "virtual_mailbox_maps = static:all\n", "", 1), "# users\n")
	writeFile(p.t, p.dir+"/etc/main.cf", main+"# users\nvirtual_mailbox_maps = inline:{"+strings.TrimSuffix(list, ", ")+"}\n")
}

// expectReply sends a letter, and checks how it is answered.
func (s *server) expectReply(to, want string) {
	s.t.Helper()
	if got := s.send(newMessage("a question", to)); !strings.HasPrefix(got, want) {
		s.t.Errorf("mail to %s is answered %q, want %s", to, got, want)
	}
}

// A customer with the filter and a server that knows its users: strangers are told at once who
// does not exist, in that server's words, as long as it can be asked.
func TestUnknownUsersAreRejectedWithPostfixReplyText(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	p.setUsers("anna", "postmaster")
	p.start()
	s := startServer(t, harness.Settings{"filter.ask.callouts.wait": "1m", "filter.ask.callouts.per_minute": 600})
	s.addCustomer("jansen", p.route("bdat"), "--address", "127.0.0.1", "--filtered")

	// Offline: nobody is asked, and the server itself says what it thinks when mail is pushed. It has users, for it
	// has taken mail.
	s.expectReply("anna@jansen.example", "250 ")
	s.WaitEmpty("jansen")
	s.expectReply("early@jansen.example", "250 ")
	s.WaitEmpty("jansen")
	harness.Until(t, "the push has taught who does not exist", func() bool {
		return strings.Contains(s.CLI("recipients", "show", "early@jansen.example"), "no, mail is rejected")
	})
	s.expectReply("early@jansen.example", "550 5.1.1 ")

	s.CLI("login", "send", "jansen", "--address", "127.0.0.1")
	s.expectReply("anna@jansen.example", "250 ")
	s.expectReply("piet@jansen.example", "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: <piet@jansen.example>: Recipient address rejected: User unknown in virtual mailbox table")
	s.WaitEmpty("jansen")
	t.Log(s.CLI("recipients", "list", "jansen.example"))

	// Piet is hired. What was said of him counts until somebody asks again.
	p.setUsers("anna", "postmaster", "piet")
	p.stop()
	p.start()
	s.expectReply("piet@jansen.example", "550 5.1.1 ")
	s.CLI("recipients", "reset", "jansen.example", "piet")
	s.expectReply("piet@jansen.example", "250 ")
	s.WaitEmpty("jansen")

	// A server that is down keeps nobody's mail away, unless its owner wants that.
	p.stop()
	s.expectReply("klaas@jansen.example", "250 ")
	s.expectReply("early@jansen.example", "550 5.1.1 ")
	s.Reload(harness.Settings{"filter.defaults": []string{"recipients=required"}})
	s.expectReply("kees@jansen.example", "450 4.7.1 ")
	s.expectReply("anna@jansen.example", "250 ")
}

func TestUnknownUsersAreRejectedWithEximReplyText(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "radclient", "freeradius-utils")
	e := newExim(t, "acl_smtp_rcpt = everything", "acl_smtp_rcpt = users", "begin acl\n", "begin acl\nusers:\n  deny message = nobody here is called $local_part: unknown user\n       !verify = recipient\n  accept\n",
		"  driver = accept\n", "  driver = accept\n  local_parts = anna : postmaster\n")
	s := startServer(t, harness.Settings{"filter.ask.callouts.wait": "1m"})
	s.addCustomer("jansen", e.route("bdat"), "--address", "127.0.0.1", "--filtered")
	s.sendRADIUSStart("jansen", "s1")
	s.expectReply("anna@jansen.example", "250 ")
	s.expectReply("piet@jansen.example", "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: nobody here is called piet: unknown user")
	s.WaitEmpty("jansen")
	if got := e.delivered("anna"); len(got) != 1 {
		t.Errorf("%d messages for anna", len(got))
	}
}

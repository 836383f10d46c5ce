package interop

import (
	"os"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// setUsers configures which users exist at jansen.example.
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

// expectReply sends a message to one recipient and checks that the last reply starts with want.
func (s *server) expectReply(to, want string) {
	s.t.Helper()
	if got := s.send(newMessage("a question", to)); !strings.HasPrefix(got, want) {
		s.t.Errorf("mail to %s is answered %q, want %s", to, got, want)
	}
}

// A filtered customer's server rejects unknown users. While it is reachable for callouts, bsmtpd rejects those
// users during SMTP and quotes that server's reply.
func TestUnknownUsersAreRejectedWithPostfixReplyText(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	p.setUsers("anna", "postmaster")
	p.start()
	s := startServer(t, harness.Settings{"filter.lookups.callouts.wait": "1m", "filter.lookups.callouts.per_minute": 600})
	s.addCustomer("jansen", p.route("bdat"), "--address", "127.0.0.1", "--filtered")

	// While the customer is offline there are no callouts, so bsmtpd learns from the replies to pushes. It trusts
	// the rejection because the server has already accepted another user.
	s.expectReply("anna@jansen.example", "250 ")
	s.WaitEmpty("jansen")
	s.expectReply("early@jansen.example", "250 ")
	s.WaitEmpty("jansen")
	harness.Until(t, "the push has recorded the unknown recipient", func() bool {
		return strings.Contains(s.CLI("recipients", "show", "early@jansen.example"), "no, mail is rejected")
	})
	s.expectReply("early@jansen.example", "550 5.1.1 ")

	s.CLI("login", "send", "jansen", "--address", "127.0.0.1")
	s.expectReply("anna@jansen.example", "250 ")
	s.expectReply("piet@jansen.example", "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: <piet@jansen.example>: Recipient address rejected: User unknown in virtual mailbox table")
	s.WaitEmpty("jansen")
	t.Log(s.CLI("recipients", "list", "jansen.example"))

	// The user piet is added. The cached rejection applies until it is reset.
	p.setUsers("anna", "postmaster", "piet")
	p.stop()
	p.start()
	s.expectReply("piet@jansen.example", "550 5.1.1 ")
	s.CLI("recipients", "reset", "jansen.example", "piet")
	s.expectReply("piet@jansen.example", "250 ")
	s.WaitEmpty("jansen")

	// While the server is down, unverified recipients are accepted, unless the setting is recipients=required.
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
	s := startServer(t, harness.Settings{"filter.lookups.callouts.wait": "1m"})
	s.addCustomer("jansen", e.route("bdat"), "--address", "127.0.0.1", "--filtered")
	s.sendRADIUSStart("jansen", "s1")
	s.expectReply("anna@jansen.example", "250 ")
	s.expectReply("piet@jansen.example", "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: nobody here is called piet: unknown user")
	s.WaitEmpty("jansen")
	if got := e.delivered("anna"); len(got) != 1 {
		t.Errorf("%d messages for anna", len(got))
	}
}

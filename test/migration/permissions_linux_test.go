package migration

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net"
	"net/smtp"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// anna is the user who logs in.
const anna = "anna@box.example"

// request is something that a customer tries on both servers. Whatever Postfix permits, bsmtpd must permit too, unless
// the migration has reported it.
type request struct {
	client, user string // user is empty for a client that does not log in

	etrn             string // a domain; if set, no message is sent
	sender           string
	size, recipients int // if one is set, the transaction ends before DATA

	reported string // text of the report that excuses a refusal; empty if nothing does
	advised  bool   // the report's commands end that refusal
	refused  bool   // bsmtpd must refuse it
}

// provider generates customers with servers of their own and a school with alias domains, and their requests.
func (g *generator) provider() {
	g.set("myhostname", oldHostname)
	g.set("compatibility_level", "3.6")
	g.set("mydestination", "")
	g.set("alias_maps", "")
	g.set("smtpd_etrn_restrictions", g.pick("", "permit_mynetworks, reject"))
	size := (60 + g.r.IntN(60)) << 20
	recipients := 60 + g.r.IntN(60)
	g.set("message_size_limit", fmt.Sprint(size))
	g.set("smtpd_recipient_limit", fmt.Sprint(recipients))
	g.set("virtual_mailbox_limit", "0")
	g.requests = append(g.requests, request{client: stranger, sender: defaultSender, size: size})
	for _, r := range []request{g.customerServers(), g.school()} {
		g.requests = append(g.requests, r,
			request{client: r.client, user: r.user, sender: r.sender, size: size},
			request{client: r.client, user: r.user, sender: r.sender, size: 2 * size, refused: true})
		if r.recipients = recipients; g.plan == "" {
			r.reported = "50 recipients per message"
		}
		g.requests = append(g.requests, r)
	}
}

// customerServers adds a customer whose server is a single host in mynetworks, and returns a message from it. A second
// customer's server is in a wider network or in none, and two more customers share theirs.
func (g *generator) customerServers() request {
	const shop, shared, bank = "203.0.113.1", "203.0.113.2", "203.0.113.4"
	g.set("mynetworks", strings.Join([]string{ownServer, shop + g.pick("", "/32"), shared, g.pick("", bank+"/31", "203.0.113.0/29")}, " "))
	g.domains = []string{"shop.example", "bank.example", "office.example", myDomain}
	g.set("parent_domain_matches_subdomains", "")
	g.setDomains("relay_domains", g.domains)
	for i, host := range []string{shop, bank, shared, shared} {
		g.entry("transport_maps", g.domains[i], "smtp:["+host+"]"+g.pick("", ":2525"))
	}
	g.requests = append(g.requests,
		request{client: shop, etrn: "shop.example"},
		request{client: bank, etrn: "bank.example", reported: "ETRN for bank.example", advised: true},
		request{client: shared, etrn: "office.example", reported: "ETRN for office.example"},
		request{client: shop, sender: "info@bank.example", reported: "can no longer send as other hosted domains", refused: true},
		request{client: bank, sender: "info@bank.example", reported: "may not send as the hosted domains", advised: true},
		request{client: shared, sender: "info@office.example"},
		request{client: ownServer, sender: "info@shop.example"})
	return request{client: shop, sender: "info@shop.example"}
}

// school adds a mailbox domain, its alias domain, and a club that forwards an address to it. It returns a user's message.
func (g *generator) school() request {
	g.set("smtpd_sasl_auth_enable", "yes")
	g.set("smtpd_sasl_type", "dovecot")
	g.set("smtpd_sasl_path", "inet:127.0.0.1:"+saslPort)
	g.mailboxStore()
	g.set("virtual_mailbox_domains", "box.example")
	g.set("virtual_alias_domains", "alias.example club.example")
	for _, user := range unixUsers {
		g.mailbox(user, "box.example")
		if !g.aliasesWholeDomain {
			g.entry("virtual_alias_maps", user+"@alias.example", user+"@box.example")
		}
	}
	if g.aliasesWholeDomain {
		g.entry("virtual_alias_maps", "@alias.example", "@box.example")
	}
	g.set("smtpd_sender_login_maps", "inline:{bert@alias.example=bert@box.example}")
	g.set("smtpd_sender_restrictions", "reject_known_sender_login_mismatch")
	g.entry("virtual_alias_maps", "info@club.example", anna)
	g.entry("virtual_alias_maps", "team@club.example", "friend@"+remoteDomains[0])
	g.domains = append(g.domains, "box.example", "alias.example", "club.example")
	g.requests = append(g.requests,
		request{client: stranger, user: anna, sender: "anna@alias.example"},
		request{client: stranger, user: anna, sender: "bert@alias.example", refused: true},
		request{client: stranger, user: anna, sender: "info@club.example", reported: "gets the mail for info@club.example", advised: true})
	return request{client: stranger, user: anna, sender: anna}
}

// serveSASL stands in for Dovecot's authentication server. Every login succeeds as anna.
func serveSASL(c net.Conn) {
	fmt.Fprint(c, "VERSION\t1\t2\nMECH\tPLAIN\tplaintext\nSPID\t1\nCUID\t1\nDONE\n")
	for lines := bufio.NewScanner(c); lines.Scan(); {
		if fields := strings.Split(lines.Text(), "\t"); fields[0] == "AUTH" {
			fmt.Fprintf(c, "OK\t%s\tuser=%s\n", fields[1], anna)
		}
	}
}

// tryRequests returns, for each request, why a server does not permit it, or nil.
func tryRequests(t *testing.T, n *network, server string, requests []request) (refusals []error) {
	for _, r := range requests {
		refusals = append(refusals, r.try(t, n, server))
	}
	return refusals
}

// try returns the server's refusal. A rewritten envelope sender counts as one.
func (r request) try(t *testing.T, n *network, server string) error {
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(r.client)}}).Dial("tcp", server)
	must(t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	c, err := smtp.NewClient(conn, "localhost")
	must(t, err)
	var refusal error
	ask := func(class int, format string, args ...any) {
		if refusal == nil {
			must(t, c.Text.PrintfLine(format, args...))
			_, _, refusal = c.Text.ReadResponse(class)
		}
	}
	must(t, c.Hello("client.world.example"))
	if r.user != "" {
		if offered, _ := c.Extension("STARTTLS"); offered {
			must(t, c.StartTLS(&tls.Config{InsecureSkipVerify: true}))
		}
		must(t, c.Auth(smtp.PlainAuth("", r.user, saslPassword, "localhost")))
	}
	if r.etrn != "" {
		ask(2, "ETRN %s", r.etrn)
		return refusal
	}
	ask(2, "MAIL FROM:<%s> SIZE=%d", r.sender, max(r.size, 1000))
	for i := range r.recipients {
		ask(2, "RCPT TO:<parent%d@%s>", i, remoteDomains[0])
	}
	if r.size+r.recipients > 0 {
		return refusal
	}
	ask(2, "RCPT TO:<%s>", witness)
	ask(3, "DATA")
	ask(2, "From: <%s>\r\nSubject: request\r\n\r\nHello.\r\n.", r.sender)
	if refusal != nil {
		return refusal
	}
	harness.Until(t, "the message is relayed", func() bool { return len(n.witnessed) > 0 })
	if sender := <-n.witnessed; sender != r.sender {
		return fmt.Errorf("the sender became %s", sender)
	}
	return nil
}

// advisedCommand matches the commands in a report that have no placeholder.
var advisedCommand = regexp.MustCompile(`(?m)run:? "?bsmtpd ((?:\w+ set|relay server) [^A-Z"\n]*)(?:"?$|" and give)`)

// checkRequests compares the server's refusals with Postfix's, before and after the operator runs the advised commands.
func (m *migrated) checkRequests(n *network, requests []request, postfix []error) {
	t := m.t
	m.CLI("account", "password", "anna_box.example", "--hash", "{PLAIN}"+saslPassword)
	check := func(isAdviceFollowed bool) {
		for i, r := range requests {
			if isAdviceFollowed && !r.advised {
				continue
			}
			isExcused := !isAdviceFollowed && r.reported != "" && strings.Contains(m.report, r.reported)
			mustWork := r.reported == "" && !r.refused
			server := bsmtpdAddr
			if r.user != "" {
				server = submissionAddr
			}
			switch refusal := r.try(t, n, server); {
			case postfix[i] != nil && mustWork:
				t.Errorf("%+v: the test expects Postfix to permit it: %v", r, postfix[i])
			case refusal == nil && r.refused:
				t.Errorf("%+v: bsmtpd permits it", r)
			case refusal == nil && postfix[i] != nil && r.etrn == "":
				t.Errorf("%+v: only Postfix refuses it: %v", r, postfix[i])
			case refusal != nil && postfix[i] == nil && !isExcused:
				t.Errorf("%+v: only bsmtpd refuses it (advice followed: %t): %v", r, isAdviceFollowed, refusal)
			}
		}
	}
	check(false)
	for _, command := range advisedCommand.FindAllStringSubmatch(m.report, -1) {
		m.CLI(strings.Fields(command[1])...)
	}
	check(true)
}

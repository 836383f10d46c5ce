package portal_test

import (
	"fmt"
	"net/netip"
	"net/textproto"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/tier"
)

const mxListen = "127.0.17.1:0"

// startRelayNode starts a node with the customer jansen, who is logged in. It takes the address of an SMTP client
// from a PROXY header.
func startRelayNode(t *testing.T, relayListen string) (*nodeFixture, *browser) {
	tier.LongUnderRace(t)
	t.Parallel()
	public := "203.0.113.25:465,203.0.113.25:587"
	if strings.Contains(relayListen, mxListen) {
		public = "203.0.113.25:25," + public
	}
	fx := startNode(t, map[string]string{"node.provider_domains": "provider.example", "smtpd.postmaster": "abuse@desk.example", "smtpd.listen": mxListen, "smtpd.greet_wait": "0s",
		"smtpd.proxies": "127.0.0.0/8", "relay.listen": relayListen, "relay.public": public})
	return fx, fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
}

// wantReplies connects to the relay as a client at an address. dialogue alternates between commands and the start of
// their replies.
func (fx *nodeFixture) wantReplies(client string, dialogue ...string) {
	fx.t.Helper()
	fx.wantRepliesAt("relay.listen", client, dialogue...)
}

// wantRepliesAt is like wantReplies, for the listener with the given configuration key.
func (fx *nodeFixture) wantRepliesAt(listener, client string, dialogue ...string) {
	fx.t.Helper()
	conn, err := host.System().Net.Dial(fx.t.Context(), "tcp", netip.Addr{}, fx.node.ListenAddrs()[listener][0])
	fx.must(nil, err)
	c := textproto.NewConn(conn)
	defer c.Close()
	dialogue = append([]string{"PROXY TCP4 " + client + " 203.0.113.25 4000 587", "220", "EHLO office.example", "250"}, dialogue...)
	for i := 0; i < len(dialogue); i += 2 {
		fx.must(nil, c.PrintfLine("%s", dialogue[i]))
		code, text, err := c.ReadResponse(0)
		if reply := fmt.Sprint(code, " ", text); err != nil || !strings.HasPrefix(reply, dialogue[i+1]) {
			fx.t.Fatalf("%s: got %q, %v; want %q", dialogue[i], reply, err, dialogue[i+1])
		}
	}
}

// wantQueued fails the test unless a queue holds n messages.
func (fx *nodeFixture) wantQueued(queue string, n int64) {
	fx.t.Helper()
	if q, err := fx.admin.Queue(fx.t.Context(), queue); err != nil || q.Messages != n {
		fx.t.Fatalf("%s holds %d messages (%v), want %d", queue, q.Messages, err, n)
	}
}

// requestCode requests an address in the portal, and returns the RCPT command with its code.
func (b *browser) requestCode(address string) string {
	b.post("/my/sending/address", "address", address).wantPage("/my/sending", address+" cannot send mail yet", "swaks -4 --server 203.0.113.25:587")
	return "RCPT TO:<" + regexp.MustCompile(`--to (\w{16,}@verify\.invalid)`).FindStringSubmatch(b.body)[1] + ">"
}

func TestCustomerVerifiesServerByCode(t *testing.T) {
	const server, mailFrom, remote = "198.51.100.7", "MAIL FROM:<info@jansen.example>", "RCPT TO:<friend@world.example>"
	fx, b := startRelayNode(t, "127.0.0.1:0")
	code := b.requestCode(server)
	b.post("/my/sending/address", "address", "198.51.100.8")

	fx.wantReplies(server, mailFrom, "250", remote, "554 5.7.1", "RCPT TO:<wrong@verify.invalid>", "550 5.7.1", "DATA", "5")
	fx.wantReplies("198.51.100.8", mailFrom, "250", code, "550 5.7.1")
	fx.wantReplies(server, "MAIL FROM:<>", "250", code, "550 5.7.1")
	fx.wantReplies(server, mailFrom, "250", code, "250", "RSET", "250", mailFrom, "250", remote, "554 5.7.1") // a callout
	fx.wantReplies(server, mailFrom, "250", "RCPT TO:<jansen@provider.example>", "554 5.7.1")
	fx.wantReplies("198.51.100.9", mailFrom, "554 5.7.1")
	fx.wantReplies(server, mailFrom, "250", strings.ToUpper(code), "250", "RCPT TO:<jansen@provider.example>", "452", "DATA", "354", ".", "250 2.0.0 address verified",
		mailFrom, "250", code, "550 5.7.1 address not verified: "+server+" can already relay")
	fx.wantQueued("mailbox/jansen", 1) // only the notice
	b.get("/my/trail").wantPage("/my/trail", "Sending server requested", "verified by one-time code", "Sending server added", server)

	b.get("/my/sending/remove?server="+server).wantPage("/my/sending/remove", "Remove "+server+"?")
	b.post("/my/sending/remove", "server", server).wantPage("/my/sending", "You have no sending servers")
	b.post("/my/sending/withdraw", "request", "198.51.100.8").wantPage("/my/sending", "has been withdrawn")
}

// A customer may send a code from a smarthost that also delivers other people's mail to the MX.
func TestCodeDoesNotCaptureInboundMail(t *testing.T) {
	const smarthost, stranger, local = "198.51.100.7", "MAIL FROM:<anna@world.example>", "RCPT TO:<smit@provider.example>"
	fx, b := startRelayNode(t, "127.0.0.1:0,"+mxListen)
	fx.addCustomer("smit")
	code := b.requestCode(smarthost)
	fx.wantRepliesAt("smtpd.listen", smarthost, stranger, "250", code, "550 5.7.1 address not verified: send the code to the submission port")
	fx.wantReplies(smarthost, stranger, "250", code, "250", "DATA", "354", ".", "250 2.0.0 address verified")
	fx.must(nil, fx.admin.SetRelayStatus(t.Context(), "jansen", smarthost, wire.SetRelayStatus{Status: "unsafe"}))
	fx.wantRepliesAt("smtpd.listen", smarthost, stranger, "250", local, "250", "RCPT TO:<friend@world.example>", "454 4.7.1")

	fx.must(nil, fx.admin.PutRelayServer(t.Context(), "jansen", smarthost, "")) // an operator confirms the address
	fx.wantRepliesAt("smtpd.listen", smarthost, stranger, "5")
}

// A permanent error would make the server bounce its outbound mail.
func TestSendingServerIsDeferredOnAPortThatDoesNotRelay(t *testing.T) {
	const server = "198.51.100.7"
	fx, _ := startRelayNode(t, "127.0.0.1:0")
	fx.must(nil, fx.admin.PutRelayServer(t.Context(), "jansen", server, ""))
	fx.wantRepliesAt("smtpd.listen", server, "MAIL FROM:<>", "250", "RCPT TO:<friend@world.example>", "454 4.7.1")
}

func TestRelayThatOnlySharesTheMXPortOffersNoCode(t *testing.T) {
	_, b := startRelayNode(t, mxListen)
	if b.post("/my/sending/address", "address", "198.51.100.7").wantPage("/my/sending", "198.51.100.7 cannot send mail yet"); strings.Contains(b.body, "verify.invalid") {
		t.Error("the page shows a code that no port accepts")
	}
}

func TestOperatorDecidesOnServerRequests(t *testing.T) {
	fx, b := startRelayNode(t, "127.0.0.1:0")
	for _, address := range []string{"198.51.100.1", "198.51.100.2", "198.51.100.3", "198.51.100.3"} {
		b.post("/my/sending/address", "address", address, "note", "rack 12")
	}
	fx.wantQueued("out/desk.example", 3)
	const decide = "/customers/jansen/relay/decide"
	op := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	op.get("/").wantPage("/", "awaiting approval: 198.51.100.1 (account jansen)", "View requests")
	op.get("/senders/requests").wantPage("/senders/requests", "198.51.100.2", "rack 12", "Approve…")
	op.post(decide, "address", "198.51.100.1", "decision", "approve")
	op.post(decide, "address", "198.51.100.2", "decision", "refuse").wantPage(decide, "needs a reason")
	op.post(decide, "address", "198.51.100.2", "decision", "refuse", "reason", "shared hosting")
	fx.must(nil, fx.admin.PutRelayServer(t.Context(), "jansen", "198.51.100.3", ""))
	op.get("/senders/requests").wantPage("/senders/requests", "No requests are pending")
	fx.wantQueued("mailbox/jansen", 2)
	fx.wantReplies("198.51.100.1", "MAIL FROM:<info@jansen.example>", "250", "RCPT TO:<jansen@provider.example>", "250")
	fx.wantReplies("198.51.100.2", "MAIL FROM:<info@jansen.example>", "554")
	b.get("/my/sending").wantPage("/my/sending", "refused your request for 198.51.100.2: “shared hosting”")
}

func TestCustomerAddsSendingAccount(t *testing.T) {
	fx, b := startRelayNode(t, "127.0.0.1:0")
	b.post("/my/sending/account", "name", "Mail.Office").wantPage("/my/sending/account", "jansen/mail.office", "will not be shown again")
	password := regexp.MustCompile(`>([a-z0-9]{16,})</code>`).FindStringSubmatch(b.body)[1]
	if b.get("/my/sending").wantPage("/my/sending", "jansen/mail.office, password set"); strings.Contains(b.body+fx.log.String(), password) {
		t.Error("the password is shown again or logged")
	}
	b.post("/my/sending/account", "name", "mail.office").wantPage("/my/sending/account", "already exists")
	b.post("/my/sending/account", "name", "zebra/office").wantPage("/my/sending/account", "is not a valid name")
	b.post("/my/sending/address", "address", "198.51.100.0/24").wantPage("/my/sending/address", "is a network")
	fx.must(nil, fx.admin.SetRelayStatus(t.Context(), "jansen", "mail.office", wire.SetRelayStatus{Status: "unsafe"}))
	b.post("/my/sending/remove", "server", "mail.office").wantPage("/my/sending", "Blocked", "Not registered")
	b.post("/my/sending/account", "name", "fresh").wantPage("/my/sending/account", "jansen/mail.office is rated unsafe")
}

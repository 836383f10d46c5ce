package browser

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// displayModes lists the modes in which scenarios run. Below the long tier, scenarios use only the first, and
// TestOperatorAnnouncesSourceIP covers a narrow screen and a browser without scripts.
var displayModes = []displayMode{{}, {narrow: true, noScripts: true}}

// runScenario runs scenario once per display mode of the test tier, each time in a new browser session.
func runScenario(t *testing.T, scenario func(t *testing.T, fx *fixture, b *browserTab)) {
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := demo(t)
	for _, mode := range displayModes[:tier.Pick(1, 1, len(displayModes))] {
		t.Run(mode.String(), func(t *testing.T) { scenario(t, fx, newTab(t, fx, mode)) })
	}
}

// A customer reports having received no mail since yesterday. Their server is behind a new router, on a different
// port.
func TestNoMailSinceYesterday(t *testing.T) {
	tier.Integration(t)
	wantTexts := []string{"check that the mail server is running on that port", "de server staat uit"}
	runScenario(t, func(t *testing.T, fx *fixture, b *browserTab) {
		old := fx.route(t, "jansen")
		defer fx.cli(t, "account", "set", "jansen", "--route", old)
		fx.sendMail(t, "anna@dakwerk.example", "Tekening van de dakkapel", sampleBody, "info@jansen.example")

		b.logIn("marloes")
		b.fill("q", "info@jansen.example")
		b.click("Search")
		b.expectText("receives mail for info@jansen.example", "anna@dakwerk.example")
		b.click("jansen")
		b.expectText(old+" is unreachable: connection refused", "safely queued", "Explanation for the customer")
		b.expectText(wantTexts...)
		wantTexts = []string{"changed the route from", "revert it"} // the next run sees this run's route changes

		b.click("Change route…")
		b.fill("route", startCustomerServer(t, "550 5.7.1 no such customer here").addr) // a wrong server
		b.click("Test and save")
		b.expectText("Route not changed: this server does not accept the customer’s mail.", "no such customer here")
		if route := fx.route(t, "jansen"); route != old {
			t.Fatalf("mail goes to %s, which does not work", route)
		}
		server := startCustomerServer(t, "")
		b.fill("route", server.addr)
		b.click("Test and save")
		b.expectText("Route changed to "+server.addr+".", "Queued mail is being delivered there now.")
		server.expectMessage(t, "Tekening van de dakkapel")

		b.reloadUntilText("mail accepted")
		fx.sendMail(t, "bert@dakwerk.example", "En de rekening", sampleBody, "info@jansen.example")
		server.expectMessage(t, "En de rekening")
		b.open("/")
		b.fill("q", "bert@dakwerk.example")
		b.click("Search")
		b.reloadUntilText("delivered")
	})
}

// The filter has quarantined an attachment that the customer is expecting.
func TestACustomerReleasesAMessage(t *testing.T) {
	tier.Integration(t)
	runScenario(t, func(t *testing.T, fx *fixture, b *browserTab) {
		server := startCustomerServer(t, "")
		defer fx.cli(t, "account", "set", "bakker", "--route", fx.route(t, "bakker"))
		fx.cli(t, "account", "set", "bakker", "--route", server.addr)
		subject := fmt.Sprintf("The new till (%s)", b.mode)
		fx.sendMail(t, "support@till.example", subject, "MZ this is no program", "kees@bakker.example")

		b.logIn("bakker")
		b.click("Quarantine")
		b.expectText("Quarantined mail", subject, "Windows programs")
		b.click(subject)
		b.expectText(subject, "support@till.example")
		b.click("Release anyway…")
		b.expectText("Release this message?", "may be harmful")
		b.click("Release anyway")
		b.expectText("Message released for delivery.")
		if strings.Contains(b.text(), subject) {
			t.Errorf("the message is still in quarantine:\n%s", b.text())
		}
		server.expectMessage(t, subject)
		b.click("History")
		b.fill("q", "support@till.example")
		b.click("Show")
		b.reloadUntilText("support@till.example", "Delivered")
	})
}

// A mass mailing passes the filter and an operator removes it. It is then restored, because a customer was
// expecting it.
func TestSpamIsRemovedAndRestored(t *testing.T) {
	tier.Integration(t)
	runScenario(t, func(t *testing.T, fx *fixture, b *browserTab) {
		domain := "goldrush-" + strings.ReplaceAll(strings.ReplaceAll(b.mode.String(), " ", "-"), ",", "") + ".example"
		for _, to := range []string{"info@jansen.example", "kees@jansen.example", "info@mulder.example", "kees@kapteijn.example"} {
			fx.sendMail(t, "news@"+domain, "Our news of this week", "Read it on our pages.", to)
		}
		expectQueued := func(n int) {
			t.Helper()
			if found := fx.countQueued(t, "@"+domain); found != n {
				t.Errorf("%d messages are queued for %s, want %d", found, domain, n)
			}
		}
		expectQueued(4)
		b.logIn("marloes")
		b.fill("q", "@"+domain)
		b.click("Search")
		b.expectText("news@" + domain)
		b.click("Queued mail from this sender")
		b.checkBox("all")
		b.click("Remove…")
		b.expectText("Remove 4 messages in 3 queues?", "jansen", "mulder", "kapteijn", "Our news of this week", "You can restore the messages within 72 hours")
		expectQueued(4)
		b.fill("reason", "spam run, case 4713")
		b.click("Remove 4 messages")
		b.expectText("4 messages removed.")
		expectQueued(0)
		b.click("Restore…")
		b.expectText("Restore 4 messages in 3 queues?")
		b.fill("reason", "it was a letter that they have asked for")
		b.click("Restore 4 messages")
		b.expectText("4 messages restored.")
		expectQueued(4)
	})
}

// countQueued returns the number of queued messages from sender.
func (fx *fixture) countQueued(t *testing.T, sender string) int {
	t.Helper()
	r := harness.Run(t, "", harness.Program(t), "queue", "search", "--sender", sender, "-q", "--data", fx.Data)
	if r.Code != 0 && r.Code != 3 { // exit code 3 means no matches
		t.Fatalf("exit code %d: %s", r.Code, r.Stderr)
	}
	return len(strings.Fields(r.Stdout))
}

// A customer who tries five old passwords can still log in with the right one.
func TestAWrongPasswordFiveTimes(t *testing.T) {
	tier.Integration(t)
	runScenario(t, func(t *testing.T, fx *fixture, b *browserTab) {
		b.setClientIP(fmt.Sprintf("198.51.100.%d", len(b.mode.String())))
		b.open("/login")
		b.fill("login", "bakker")
		for i := range 5 {
			b.fill("password", fmt.Sprint("broodje", i))
			b.click("Log in")
			b.expectText("Incorrect username or password.", "Check both and try again.", "Check that Caps Lock is off")
		}
		if name := mustRun(b, chromedp.Evaluate[string](`document.querySelector("[name=login]").value`)); name != "bakker" {
			t.Errorf("the login field was not preserved: got %q", name)
		}
		b.fill("password", fx.password("bakker"))
		b.click("Log in")
		b.expectText("Log out") // the login succeeded
	})
}

// A session is revoked while the user views a page or fills in a form. After logging in again, the user continues
// on the intended page.
func TestLoginAfterRevokedSessionReturnsToThePage(t *testing.T) {
	tier.Integration(t)
	runScenario(t, func(t *testing.T, fx *fixture, b *browserTab) {
		b.logIn("bakker")
		b.click("Quarantine")
		logInAgain := func(page string) {
			t.Helper()
			b.expectText("Your session has expired. Log in again to continue where you left off.")
			b.fill("login", "bakker")
			b.fill("password", fx.password("bakker"))
			b.click("Log in")
			if at := b.path(); at != page {
				t.Errorf("the browser is at %s, want %s", at, page)
			}
		}
		fx.cli(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		b.click("Filter")
		logInAgain("/my/filter")
		fx.cli(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		b.click("Save")
		logInAgain("/my/filter")
		b.expectText("Filter settings")

		b.click("Senders")
		b.fill("whom", "folders@reclame.example")
		b.fill("reason", "a folder a day, whatever we say")
		fx.cli(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		b.click("Add")
		logInAgain("/my/senders")
		if !b.mode.noScripts { // the form input was preserved
			b.click("Add")
			b.expectText("Mail from folders@reclame.example is now blocked.", "a folder a day")
		}
	})
}

// sampleBody is long enough for the filter to recognize it as human-written text.
const sampleBody = "Beste Kees, hierbij wat we donderdag hebben besproken. Kun je voor vrijdag laten weten of de maten kloppen?\r\nDan bestel ik het hout. Groeten, Anna"

// route returns the route of an account.
func (fx *fixture) route(t *testing.T, login string) string {
	t.Helper()
	var a struct{ Route string }
	if err := json.Unmarshal([]byte(fx.cli(t, "account", "show", login, "-o", "json")), &a); err != nil {
		t.Fatal(err)
	}
	return a.Route
}

// sendMail sends a message to the server's MX listener, as an external sender.
func (fx *fixture) sendMail(t *testing.T, from, subject, body string, to ...string) {
	t.Helper()
	headers := ""
	if strings.HasPrefix(body, "MZ") { // send the body as an executable attachment
		headers = "Content-Type: application/octet-stream\r\nContent-Disposition: attachment; filename=setup.exe\r\n"
	}
	c, reply := harness.DialSMTP(fx.SMTP, harness.Timeout)
	if c == nil {
		t.Fatal(reply)
	}
	defer c.Close()
	commands := []string{"MAIL FROM:<" + from + ">"}
	for _, rcpt := range to {
		commands = append(commands, "RCPT TO:<"+rcpt+">")
	}
	commands = append(commands, "DATA", fmt.Sprintf("From: <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%d@%s>\r\nMIME-Version: 1.0\r\n%s\r\n%s\r\n.",
		from, strings.Join(to, ">, <"), subject, time.Now().Format(time.RFC1123Z), time.Now().UnixNano(), from[strings.IndexByte(from, '@')+1:], headers, body))
	for _, line := range commands {
		c.Send(line + "\r\n")
		if reply := c.ReadReply(); reply == "" || reply[0] > '3' {
			t.Fatalf("%.60s: %q", line, reply)
		}
	}
}

// customerServer is a customer's mail server.
type customerServer struct {
	addr     string
	messages chan string
}

// startCustomerServer starts a customerServer that runs until the test ends. If rejectReply is not empty, the
// server rejects every recipient with that reply.
func startCustomerServer(t *testing.T, rejectReply string) *customerServer {
	t.Helper()
	return startCustomerServerAt(t, "127.0.0.1:0", rejectReply)
}

// startCustomerServerAt is like startCustomerServer for a given listening address.
func startCustomerServerAt(t *testing.T, address, rejectReply string) *customerServer {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	s := &customerServer{l.Addr().String(), make(chan string, 1000)}
	d := harness.SMTPSink{Extensions: []string{"PIPELINING"}, RejectRcpt: func(string) string { return rejectReply }, OnMessage: func(m harness.ReceivedMessage) { s.messages <- string(m.Body) }}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); d.Serve(c) }()
		}
	}()
	return s
}

// expectMessage waits for a message with the given subject.
func (s *customerServer) expectMessage(t *testing.T, subject string) {
	t.Helper()
	timeout := time.After(harness.Timeout)
	for {
		select {
		case msg := <-s.messages:
			if strings.Contains(msg, "Subject: "+subject+"\r\n") {
				return
			}
		case <-timeout:
			t.Fatalf("%q has not arrived", subject)
		}
	}
}

// Many users double-click buttons. The form must be submitted only once, or two passwords would be generated and
// only one of them shown.
func TestDoubleClickSubmitsOnce(t *testing.T) {
	tier.Integration(t)
	fx, b := demo(t), newTab(t, demo(t), displayMode{})
	b.logIn("marloes")
	b.open("/customers/visser/access")
	passwordChanges := func() int { return strings.Count(fx.cli(t, "audit", "list", "--limit", "1000"), "password") }
	before := passwordChanges()
	if _, err := b.navigate(chromedp.Evaluate[chromedp.Void](`{
		const button = document.querySelector('main form[action$="/password"] button');
		button.click();
		setTimeout(() => button.click(), 20);
	}`)); err != nil {
		t.Fatal(err)
	}
	b.expectText("shown only once")
	if n := passwordChanges() - before; n != 1 {
		t.Errorf("%d passwords were generated", n)
	}
}

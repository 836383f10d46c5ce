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

// looks are those in which every story is played. Below the long tier, only
// TestAnOperatorTellsCustomersOfAnAddress covers a narrow screen and a browser without scripts.
var looks = []look{{}, {narrow: true, noScripts: true}}

// play plays a story in every look, with somebody new in front of the browser.
func play(t *testing.T, story func(t *testing.T, w *town, p *person)) {
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := demo(t)
	for _, l := range looks[:tier.Pick(1, 1, len(looks))] {
		t.Run(l.String(), func(t *testing.T) { story(t, w, sits(t, w, l)) })
	}
}

// A customer phones: "we have had no mail since yesterday". His server stands behind a new router, at
// another port.
func TestNoMailSinceYesterday(t *testing.T) {
	tier.Integration(t)
	says := []string{"check that the mail server is running on that port", "de server staat uit"}
	play(t, func(t *testing.T, w *town, p *person) {
		old := w.route(t, "jansen")
		defer w.command(t, "account", "set", "jansen", "--route", old)
		w.writes(t, "anna@dakwerk.example", "Tekening van de dakkapel", aLetter, "info@jansen.example")

		p.logsIn("marloes")
		p.fill("q", "info@jansen.example")
		p.press("Search")
		p.reads("receives mail for info@jansen.example", "anna@dakwerk.example")
		p.press("jansen")
		p.reads(old+" is unreachable: connection refused", "safely queued", "Explanation for the customer")
		p.reads(says...)
		says = []string{"changed the route from", "revert it"} // that is what this story leaves behind for the next reader

		p.press("Change route…")
		p.fill("route", opens(t, "550 5.7.1 no such customer here").addr) // what he has heard is another one's
		p.press("Test and save")
		p.reads("Route not changed: this server does not accept the customer’s mail.", "no such customer here")
		if now := w.route(t, "jansen"); now != old {
			t.Fatalf("mail goes to %s, which does not work", now)
		}
		server := opens(t, "")
		p.fill("route", server.addr)
		p.press("Test and save")
		p.reads("Route changed to "+server.addr+".", "Queued mail is being delivered there now.")
		server.gets(t, "Tekening van de dakkapel")

		p.readsSoon("mail accepted")
		w.writes(t, "bert@dakwerk.example", "En de rekening", aLetter, "info@jansen.example")
		server.gets(t, "En de rekening")
		p.open("/")
		p.fill("q", "bert@dakwerk.example")
		p.press("Search")
		p.readsSoon("delivered")
	})
}

// The filter has kept a file from a customer who waits for it.
func TestACustomerReleasesAMessage(t *testing.T) {
	tier.Integration(t)
	play(t, func(t *testing.T, w *town, p *person) {
		server := opens(t, "")
		defer w.command(t, "account", "set", "bakker", "--route", w.route(t, "bakker"))
		w.command(t, "account", "set", "bakker", "--route", server.addr)
		subject := fmt.Sprintf("The new till (%s)", p.look)
		w.writes(t, "support@till.example", subject, "MZ this is no program", "kees@bakker.example")

		p.logsIn("bakker")
		p.press("Quarantine")
		p.reads("Quarantined mail", subject, "Windows programs")
		p.press(subject)
		p.reads(subject, "support@till.example")
		p.press("Release anyway")
		p.reads("Message released for delivery.")
		if strings.Contains(p.text(), subject) {
			t.Errorf("it is in quarantine still:\n%s", p.text())
		}
		server.gets(t, subject)
		p.press("History")
		p.fill("q", "support@till.example")
		p.press("Show")
		p.readsSoon("support@till.example", "Delivered")
	})
}

// Somebody writes to all customers, and the filter has let him in. He is removed; then a customer says
// that he waits for that mail.
func TestASpammersMailIsRemovedAndBroughtBack(t *testing.T) {
	tier.Integration(t)
	play(t, func(t *testing.T, w *town, p *person) {
		domain := "goldrush-" + strings.ReplaceAll(strings.ReplaceAll(p.look.String(), " ", "-"), ",", "") + ".example"
		for _, to := range []string{"info@jansen.example", "kees@jansen.example", "info@mulder.example", "kees@kapteijn.example"} {
			w.writes(t, "news@"+domain, "Our news of this week", "Read it on our pages.", to)
		}
		waits := func(n int) {
			t.Helper()
			if found := w.found(t, "@"+domain); found != n {
				t.Errorf("%d messages of %s wait, not %d", found, domain, n)
			}
		}
		waits(4)
		p.logsIn("marloes")
		p.fill("q", "@"+domain)
		p.press("Search")
		p.reads("news@" + domain)
		p.press("Queued mail from this sender")
		p.tick("all")
		p.press("Remove…")
		p.reads("Remove 4 messages in 3 queues?", "jansen", "mulder", "kapteijn", "Our news of this week", "You can restore the messages within 72 hours")
		waits(4)
		p.fill("reason", "spam run, case 4713")
		p.press("Remove 4 messages")
		p.reads("4 messages removed.")
		waits(0)
		p.press("Restore…")
		p.reads("Restore 4 messages in 3 queues?")
		p.fill("reason", "it was a letter that they have asked for")
		p.press("Restore 4 messages")
		p.reads("4 messages restored.")
		waits(4)
	})
}

// found counts the waiting messages of a sender.
func (w *town) found(t *testing.T, sender string) int {
	t.Helper()
	r := harness.Run(t, "", harness.Program(t), "queue", "search", "--sender", sender, "-q", "--data", w.Data)
	if r.Code != 0 && r.Code != 3 { // 3: none
		t.Fatalf("exit code %d: %s", r.Code, r.Stderr)
	}
	return len(strings.Fields(r.Stdout))
}

// He has forgotten his password, and tries those that he has had.
func TestAWrongPasswordFiveTimes(t *testing.T) {
	tier.Integration(t)
	play(t, func(t *testing.T, w *town, p *person) {
		p.livesAt(fmt.Sprintf("198.51.100.%d", len(p.look.String())))
		p.open("/login")
		p.fill("login", "bakker")
		for i := range 5 {
			p.fill("password", fmt.Sprint("broodje", i))
			p.press("Log in")
			p.reads("Incorrect username or password.", "Check both and try again.", "Check that Caps Lock is off")
		}
		if name := see(p, chromedp.Evaluate[string](`document.querySelector("[name=login]").value`)); name != "bakker" {
			t.Errorf("he has to type his login again: it says %q", name)
		}
		p.fill("password", w.password("bakker"))
		p.press("Log in")
		p.reads("Log out") // he is in
	})
}

// A session ends while somebody looks at a page, and while he fills in a form.
func TestASessionThatHasEnded(t *testing.T) {
	tier.Integration(t)
	play(t, func(t *testing.T, w *town, p *person) {
		p.logsIn("bakker")
		p.press("Quarantine")
		again := func(page string) {
			t.Helper()
			p.reads("Your session has expired. Log in again to continue where you left off.")
			p.fill("login", "bakker")
			p.fill("password", w.password("bakker"))
			p.press("Log in")
			if at := p.at(); at != page {
				t.Errorf("he is on %s, and was on his way to %s", at, page)
			}
		}
		w.command(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		p.press("Filter")
		again("/my/filter")
		w.command(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		p.press("Save")
		again("/my/filter")
		p.reads("Filter settings")

		p.press("Senders")
		p.fill("whom", "folders@reclame.example")
		p.fill("reason", "a folder a day, whatever we say")
		w.command(t, "user", "sessions", "--user", "account/bakker", "--revoke")
		p.press("Add")
		again("/my/senders")
		if !p.look.noScripts { // what he typed is still there
			p.press("Add")
			p.reads("Mail from folders@reclame.example is now blocked.", "a folder a day")
		}
	})
}

// aLetter is long enough for the filter to see that somebody has written it.
const aLetter = "Beste Kees, hierbij wat we donderdag hebben besproken. Kun je voor vrijdag laten weten of de maten kloppen?\r\nDan bestel ik het hout. Groeten, Anna"

// route is where a customer's mail goes.
func (w *town) route(t *testing.T, login string) string {
	t.Helper()
	var a struct{ Route string }
	if err := json.Unmarshal([]byte(w.command(t, "account", "show", login, "-o", "json")), &a); err != nil {
		t.Fatal(err)
	}
	return a.Route
}

// writes sends a letter into the town, as the world does.
func (w *town) writes(t *testing.T, from, subject, text string, to ...string) {
	t.Helper()
	head := ""
	if strings.HasPrefix(text, "MZ") { // it is a file
		head = "Content-Type: application/octet-stream\r\nContent-Disposition: attachment; filename=setup.exe\r\n"
	}
	c, reply := harness.Enter(w.SMTP, harness.Timeout)
	if c == nil {
		t.Fatal(reply)
	}
	defer c.Close()
	says := []string{"MAIL FROM:<" + from + ">"}
	for _, one := range to {
		says = append(says, "RCPT TO:<"+one+">")
	}
	says = append(says, "DATA", fmt.Sprintf("From: <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%d@%s>\r\nMIME-Version: 1.0\r\n%s\r\n%s\r\n.",
		from, strings.Join(to, ">, <"), subject, time.Now().Format(time.RFC1123Z), time.Now().UnixNano(), from[strings.IndexByte(from, '@')+1:], head, text))
	for _, line := range says {
		c.Say(line + "\r\n")
		if reply := c.Reply(); reply == "" || reply[0] > '3' {
			t.Fatalf("%.60s: %q", line, reply)
		}
	}
}

// office is a customer's mail server.
type office struct {
	addr string
	mail chan string
}

// opens starts one, which runs until the test ends. It refuses all recipients with these words, if there are any.
func opens(t *testing.T, refuses string) *office {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	o := &office{l.Addr().String(), make(chan string, 1000)}
	d := harness.Dialogue{Extensions: []string{"PIPELINING"}, Refuse: func(string) string { return refuses }, Take: func(m harness.Taken) { o.mail <- string(m.Body) }}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); d.Hold(c) }()
		}
	}()
	return o
}

// gets waits for a letter.
func (o *office) gets(t *testing.T, subject string) {
	t.Helper()
	late := time.After(harness.Timeout)
	for {
		select {
		case text := <-o.mail:
			if strings.Contains(text, "Subject: "+subject+"\r\n") {
				return
			}
		case <-late:
			t.Fatalf("%q has not come", subject)
		}
	}
}

// Many people press buttons twice, as they open files. Two new passwords would be made, and the page would show one of them.
func TestAButtonThatIsPressedTwice(t *testing.T) {
	tier.Integration(t)
	w, p := demo(t), sits(t, demo(t), look{})
	p.logsIn("marloes")
	p.open("/customers/visser/access")
	made := func() int { return strings.Count(w.command(t, "audit", "list", "--limit", "1000"), "password") }
	before := made()
	if _, err := p.goes(chromedp.Evaluate[chromedp.Void](`{
		const button = document.querySelector('main form[action$="/password"] button');
		button.click();
		setTimeout(() => button.click(), 20);
	}`)); err != nil {
		t.Fatal(err)
	}
	p.reads("shown only once")
	if n := made() - before; n != 1 {
		t.Errorf("%d passwords were made", n)
	}
}

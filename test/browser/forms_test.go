package browser

import (
	"crypto/ed25519"
	"encoding/base64"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/smtp"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// follow runs an action that loads another page.
func (b *browserTab) follow(script string) {
	b.t.Helper()
	if _, err := b.navigate(chromedp.Evaluate[chromedp.Void](script)); err != nil {
		b.t.Fatal(err)
	}
}

// pressEnter presses Enter in the named field, and waits for the next page.
func (b *browserTab) pressEnter(name string) {
	b.t.Helper()
	if _, err := b.navigate(chromedp.SendKeys(chromedp.CSS(`main [name="`+name+`"]`), "\r")); err != nil {
		b.t.Fatal(err)
	}
}

// expectValue waits until the named field has a value. A browser restores values after it has loaded the page.
func (b *browserTab) expectValue(name, want string) {
	b.t.Helper()
	harness.Until(b.t, "the field "+name+" has "+want, func() bool {
		got, _ := run(b, chromedp.Evaluate[string](`document.querySelector('main [name="`+name+`"]').value`))
		return got == want
	})
}

// unreliableProxy passes requests to the fixture's portal, except that it drops the connections of those whose method is
// in the returned value.
func (fx *fixture) unreliableProxy(t *testing.T) *atomic.Value {
	target, _ := url.Parse(fx.URL)
	portal := httputil.NewSingleHostReverseProxy(target)
	dropped := &atomic.Value{}
	dropped.Store("")
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(dropped.Load().(string), r.Method) {
			panic(http.ErrAbortHandler)
		}
		portal.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	fx.URL = proxy.URL
	return dropped
}

func TestAMessageIsNeitherLostNorSentTwice(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := &fixture{}
	b, internet := newTab(t, fx, displayMode{}), startCustomerServer(t, "")
	node := newPortalServer(t, harness.Settings{"delivery.smarthost": internet.addr})
	node.Start()
	fx.startOutage(t, node)
	dropped := fx.unreliableProxy(t)
	const text = "The wood has arrived."
	expectKept := func() {
		t.Helper()
		b.expectValue("subject", "Wood")
		b.expectValue("text", text)
	}
	b.logIn("jansen").open("/my/mail/write")
	b.fill("from", "kees@jansen.example")
	b.fill("to", "anna@dakwerk.example")
	b.fill("subject", "Wood")
	b.fill("text", text)

	dropped.Store("HEAD POST") // the network is down
	b.do(chromedp.Click(chromedp.CSS(`button[value=send]`)), chromedp.WaitVisible(chromedp.CSS(`[data-offline]`)))
	b.expectText("The server cannot be reached")

	dropped.Store("POST") // it fails during the upload
	b.do(chromedp.Evaluate[chromedp.Void](`Storage.prototype.setItem = () => { document.cookie = "stored=1; path=/" }; void 0`))
	b.do(chromedp.Click(chromedp.CSS(`button[value=send]`)))
	harness.Until(t, "the browser shows its error page", func() bool {
		at, _ := run(b, chromedp.Evaluate[string](`location.protocol`))
		return at == "chrome-error:"
	})
	dropped.Store("")
	b.follow(`history.back()`)
	expectKept()
	if cookies := mustRun(b, chromedp.Evaluate[string](`document.cookie`)); strings.Contains(cookies, "stored") {
		t.Error("the message was written to the browser's storage")
	}

	fx.cli(t, "user", "sessions", "--user", "account/jansen", "--revoke")
	b.click("Send")
	b.fill("login", "jansen")
	b.fill("password", fx.password("jansen"))
	b.click("Log in")
	expectKept()

	b.click("Send")
	b.expectText("Message sent.")
	b.follow(`history.back()`)
	expectKept()
	b.click("Send")
	b.expectText("already sent")
	expectKept()
	internet.expectMessage(t, "Wood")
	b.click("Mail")
	b.click("Sent")
	b.expectText("1 message.")

	b.open("/my/inbox-links")
	b.fill("address", inboxAddress)
	b.pressEnter("address")
	b.expectText("Link created")
	b.follow(`location.reload()`)
	b.expectText("nothing was repeated")
	if links := fx.cli(t, "account", "inbox", "list", "jansen"); strings.Count(links, inboxAddress) != 1 {
		t.Errorf("the links are:\n%s", links)
	}
}

// startDNS serves the DKIM key "a" of shop.example. It returns the server's address and the options for signing.
func startDNS(t *testing.T) (address string, signer *dkim.SignOptions) {
	key := ed25519.NewKeyFromSeed(harness.RandomBytes(1, ed25519.SeedSize))
	zone := &harness.DNSServer{}
	err := zone.AddTXT("a._domainkey.shop.example.", "v=DKIM1; k=ed25519; p="+base64.StdEncoding.EncodeToString(key.Public().(ed25519.PublicKey)))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"shop.example.", "mailer.example."} {
		if err := zone.Add(name, "A", "192.0.2.1"); err != nil {
			t.Fatal(err)
		}
	}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(zone.Serve(conn))
	return conn.LocalAddr().String(), &dkim.SignOptions{Domain: "shop.example", Selector: "a", Signer: key}
}

// Each page that follows an action must show its result, although another node has applied it first.
func TestActionsOnAFollower(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	if errNamespace != nil {
		t.Skip(errNamespace)
	}
	const source, line = "198.51.100.1", "198.51.100.9" // a partner's route must not lead to loopback, or to the node's own address
	for _, address := range []string{source, line} {
		harness.MustRun(t, "ip", "address", "replace", address+"/32", "dev", "lo")
	}
	fx := &fixture{}
	operator, partner, owner := newTab(t, fx, displayMode{}), newTab(t, fx, displayMode{}), newTab(t, fx, displayMode{})
	resolver, signer := startDNS(t)
	_, follower := startCluster(t, harness.Settings{"filter.lookups.resolver": []string{resolver}, "delivery.source_addresses": []string{source}})
	fx.startOutage(t, follower)
	fx.addLogin(t, "operator", "olga", "user", "add")
	fx.addLogin(t, "partner", "acme", "user", "add", "--role", "partner")
	fx.cli(t, "user", "assign", "jansen", "acme")
	for _, subject := range []string{"One", "Two", "Three"} {
		fx.sendMail(t, "news@goldrush.example", subject, sampleBody, inboxAddress)
	}
	fx.sendMail(t, "anna@dakwerk.example", "Drawing", sampleBody, inboxAddress)

	operator.logIn("olga").open("/queues?by=message&sender=@goldrush.example")
	operator.checkBox("all")
	operator.click("Remove…")
	operator.expectText("Remove 3 messages?", "Exclude")
	operator.fill("reason", "spam run")
	operator.pressEnter("reason")
	operator.expectText("3 messages removed.", "No matching messages")
	operator.click("trash")
	operator.expectText("news@goldrush.example")

	fx.cli(t, "account", "set", "jansen", "--address", line)
	partner.logIn("acme").open("/as/jansen/settings")
	partner.click("Change your mail server…")
	partner.fill("route", startCustomerServerAt(t, line+":0", "550 5.7.1 no such customer here").addr)
	partner.click("Test and save")
	partner.expectText("The change was not saved.")
	server := startCustomerServerAt(t, line+":0", "")
	partner.fill("route", server.addr)
	partner.pressEnter("route")
	partner.expectText("delivered to "+server.addr, "acme")
	server.expectMessage(t, "Drawing")

	fx.cli(t, "account", "set", "jansen", "--filtered")
	owner.logIn("jansen").click("Senders")
	owner.fill("whom", "shop.example")
	owner.click("Add")
	owner.fill("whom", "invoices@shop.example")
	owner.do(chromedp.SendKeys(chromedp.CSS(`#list`), "Allow"))
	owner.click("Add")
	owner.expectText("Mail from invoices@shop.example is now allowed.", "SPF or DKIM")
	message := "From: <invoices@shop.example>\r\nTo: <" + inboxAddress + ">\r\nSubject: Invoice\r\n\r\n" + sampleBody + "\r\n"
	var signed strings.Builder
	if err := dkim.Sign(&signed, strings.NewReader(message), signer); err != nil {
		t.Fatal(err)
	}
	send := func(text string) error {
		return smtp.SendMail(fx.SMTP, nil, "bounce@mailer.example", []string{inboxAddress}, []byte(text))
	}
	if err := send(message); err == nil {
		t.Error("the allowlist admits a From address that nothing authenticates")
	}
	if err := send(signed.String()); err != nil {
		t.Fatal(err)
	}
	server.expectMessage(t, "Invoice")
}

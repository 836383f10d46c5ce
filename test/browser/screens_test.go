package browser

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// translatedTemplates lists the templates, other than customer-*, that exist in both languages.
var translatedTemplates = []string{"error", "events", "inbox-links", "inbox-links-created", "login", "login-code", "login-inbox", "login-link",
	"mailbox", "mailbox-password", "mailbox-remove", "mailboxes", "partner", "passkey", "profile", "rate-limit", "two-factor", "webhook"}

// screenshots records the templates captured so far, as "LANGUAGE/TEMPLATE".
type screenshots map[string]bool

// capture saves the current page. The first wide screenshot of each template goes into the directory of its language,
// and all others into variants/.
func (s screenshots) capture(b *browserTab, user string) {
	b.t.Helper()
	name := mustRun(b, chromedp.Evaluate[string](`document.documentElement.lang + "/" + document.body.dataset.template`))
	if s[name] || b.mode.narrow || b.mode.dark {
		page := strings.NewReplacer("/", "-", "?", "-", "=", "-", "&", "-", "%", "").Replace(pageKindOf(b.t, mustRun(b, chromedp.Location())))
		name = "variants/" + user + "-" + cmp.Or(strings.Trim(page, "-"), "first") + "-" + b.mode.String()
	}
	if s[name] {
		return
	}
	s[name] = true
	b.saveScreenshot(name, chromedp.FullScreenshot(100))
}

func (b *browserTab) saveScreenshot(name string, screenshot chromedp.Action[[]byte]) {
	b.t.Helper()
	file := filepath.Join(*screenshotDir, name+".png")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(file, mustRun(b, screenshot), 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// request performs "GET PATH" or "POST PATH FORM", where FORM is URL-encoded.
func (b *browserTab) request(line string) {
	b.t.Helper()
	words := strings.Fields(line)
	if words[0] == "GET" {
		b.open(words[1])
		return
	}
	form, err := url.ParseQuery(words[2])
	if err != nil {
		b.t.Fatal(err)
	}
	fields, _ := json.Marshal(form) // strings always encode
	if _, err := b.navigate(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
		const add = (parent, tag, values) => parent.appendChild(Object.assign(document.createElement(tag), values));
		const form = add(document.body, "form", {method: "post", action: %q});
		for (const [name, [value]] of Object.entries(%s)) add(form, "input", {name, value});
		form.submit();
	}`, words[1], fields))); err != nil {
		b.t.Fatalf("%s: %v", line, err)
	}
}

// unlinkedRequests lists, by user, requests for the pages that following links does not reach.
var unlinkedRequests = map[string][]string{
	"marloes": {
		"GET /find?q=info@jansen.example", "GET /complaint", "GET /warnings/tls", "GET /webhooks", "GET /queues/hold?pick=account/jansen", "GET /confirm?do=remove&pick=account/jansen",
		"POST /new-user name=sanne&role=helpdesk", "POST /customers/jansen/relay/add server=office",
		"POST /customers/jansen/port25/complaint complaint=Spam+reported+by+a+recipient", "POST /customers/jansen/events/webhooks url=https://hooks.jansen.example/mail",
	},
	"jansen": {
		"GET /my/domains", "GET /my/domains/jansen.example", "GET /my/quarantine/back?id=00000000ABC00", "GET /missing",
		"POST /my/quarantine all=drop&every_page=yes",
		"POST /my/mail/2 do=trash&uid=1", "POST /my/sending/secret server=office", "POST /my/domains/jansen.example/mirror/send again=1",
	},
}

// TestScreens writes a screenshot of every page, and fails if it misses a template.
func TestScreens(t *testing.T) {
	tier.Long(t)
	if *screenshotDir == "" {
		t.Skip(tier.SkipPrefix + "make screens runs this test")
	}
	fx, s := demo(t), screenshots{}
	t.Run("README", func(t *testing.T) { captureConsole(t, fx) })
	fx.cli(t, "rule", "add", "hold", "--subject", "*lottery*", "--reason", "spam run")
	languages, styles := []displayMode{{language: "en"}, {language: "nl"}}, []displayMode{{narrow: true}, {dark: true}}
	modes := map[string][]displayMode{"marloes": slices.Concat(languages[:1], styles), "anna": languages[:1], "netwerkhulp": languages, "jansen": slices.Concat(languages, styles)}
	for _, user := range []string{"marloes", "jansen", "netwerkhulp", "anna"} {
		for _, mode := range modes[user] {
			t.Run(user+", "+mode.String(), func(t *testing.T) {
				b := newTab(t, fx, mode).logIn(user)
				if user == "marloes" {
					b.open("/customers/jansen") // an account with warnings
					s.capture(b, user)
				}
				b.crawl(maxPagesPerKind, func(string) { s.capture(b, user) })
				for _, line := range unlinkedRequests[user] {
					if mode.language != "" || strings.HasPrefix(line, "GET") {
						b.request(line)
						s.capture(b, user)
					}
				}
			})
		}
	}
	for _, mode := range languages {
		t.Run("login, "+mode.String(), func(t *testing.T) {
			b := newTab(t, fx, mode)
			for _, path := range []string{"/login", "/link?t=example", "/login/code"} {
				b.open(path)
				s.capture(b, "anonymous")
			}
			b = newTab(t, localhostFixture(t).withCustomer(t), mode)
			b.logIn("jansen").open("/me/passkey")
			s.capture(b, "jansen")
			b = newTab(t, rateLimitedFixture(t).withCustomer(t), mode)
			b.logIn("jansen").open("/my/settings")
			s.capture(b, "jansen")
		})
	}
	for _, mode := range slices.Concat(languages, styles) {
		t.Run("emergency inbox, "+mode.String(), func(t *testing.T) {
			visitInboxPages(t, mode, func(b *browserTab, name string) { s.capture(b, name) })
		})
	}
	// These change the sample data, so they come last.
	t.Run("user mailbox", func(t *testing.T) { s.captureUserMailbox(t, fx, languages) })
	t.Run("redelivery", func(t *testing.T) { s.captureRedelivery(t, fx, languages) })
	s.checkComplete(t)
}

// captureConsole writes console.png, the README's picture: the Queues page down to the end of its table's form.
func captureConsole(t *testing.T, fx *fixture) {
	b := newTab(t, fx, displayMode{}).logIn("marloes")
	b.open("/queues")
	const width, margin = 1280, 13
	bottom := mustRun(b, chromedp.Evaluate[int64](`Math.ceil(document.querySelector("main table").closest("form").getBoundingClientRect().bottom)`))
	b.do(chromedp.EmulateViewport(width, bottom+margin))
	b.saveScreenshot("console", chromedp.CaptureScreenshot())
}

// captureUserMailbox adds a user mailbox, and captures the pages of its user and of the account's owner.
func (s screenshots) captureUserMailbox(t *testing.T, fx *fixture, modes []displayMode) {
	const address, page = "sanne@jansen.example", "/my/mailboxes/sanne_jansen.example"
	fx.addLogin(t, "mailbox", address, "mailbox", "add")
	for _, mode := range modes {
		b := newTab(t, fx, mode).logIn(address)
		b.open("/my/forward")
		s.capture(b, "sanne")
	}
	for _, mode := range modes {
		b := newTab(t, fx, mode).logIn("jansen")
		for _, line := range []string{"GET /my/groups", "GET /my/mailboxes", "GET " + page,
			"GET " + page + "/remove", "POST " + page + "/password secret="} {
			b.request(line)
			s.capture(b, "jansen")
		}
	}
}

// captureRedelivery delivers mail of a mirrored domain, and captures the pages that offer to deliver it again.
func (s screenshots) captureRedelivery(t *testing.T, fx *fixture, modes []displayMode) {
	const sender = "bert@dakwerk.example"
	fx.sendMail(t, sender, "Tekening van de dakkapel", sampleBody, "info@jansen.example")
	fx.cli(t, "account", "set", "jansen", "--route", startCustomerServer(t, "").addr)
	var delivered struct{ ID string }
	harness.Retry(t, "the message is delivered", func() error {
		found := harness.Run(t, "", harness.Program(t), "history", "search", "--from", sender, "--state", "delivered", "-o", "json", "--data", fx.Data)
		return json.Unmarshal([]byte(found.Stdout), &delivered)
	})
	page := delivered.ID + "/again/jansen.example"
	for _, mode := range modes {
		b := newTab(t, fx, mode).logIn("jansen")
		b.open("/my/history/" + page)
		s.capture(b, "jansen")
	}
	b := newTab(t, fx, displayMode{}).logIn("marloes")
	b.open("/messages/" + page)
	s.capture(b, "marloes")
}

// rateLimitedFixture starts a server on which a customer may open one page per minute.
func rateLimitedFixture(t *testing.T) *fixture {
	t.Helper()
	address := "127.0.0.1:" + harness.FreePort(t)
	server := harness.NewServer(t, harness.Isolated().With(harness.Settings{"api.address": address, "api.rate_limit.customer": 1, "relay.listen": []string{}}))
	server.Start()
	return &fixture{URL: "http://" + address, Data: server.Data}
}

// withCustomer adds the customer jansen.
func (fx *fixture) withCustomer(t *testing.T) *fixture {
	t.Helper()
	fx.cli(t, "account", "add", "jansen")
	fx.addLogin(t, "customer", "jansen", "account", "password")
	return fx
}

// addLogin runs a command that generates a password for name, and records the password for logIn.
func (fx *fixture) addLogin(t *testing.T, role, name string, command ...string) {
	t.Helper()
	var generated struct{ Secret string }
	if command[0] != "user" { // a new user always gets a generated password
		command = append(command, "--generate")
	}
	if err := json.Unmarshal([]byte(fx.cli(t, append(command, name, "-o", "json")...)), &generated); err != nil {
		t.Fatal(err)
	}
	fx.Doors = append(fx.Doors, struct{ Role, Name, Password string }{role, name, generated.Secret})
}

func (s screenshots) checkComplete(t *testing.T) {
	t.Helper()
	files, err := os.ReadDir("../../portal/pages")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		name := strings.TrimSuffix(f.Name(), ".html")
		if name == "layout" || strings.HasPrefix(name, "blocks") {
			continue
		}
		if !s["en/"+name] {
			t.Errorf("no English screenshot of %s", name)
		}
		if !s["nl/"+name] && (strings.HasPrefix(name, "customer-") || slices.Contains(translatedTemplates, name)) {
			t.Errorf("no Dutch screenshot of %s", name)
		}
	}
}

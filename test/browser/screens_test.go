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

// translated lists the templates, other than customer-*, that exist in both languages.
var translated = []string{"code", "error", "events", "factor", "link", "login", "me", "partner", "passkey", "rate-limit", "webhook"}

// screenshots records the templates captured so far, as "LANGUAGE/TEMPLATE".
type screenshots map[string]bool

// capture saves the current page. The first wide screenshot of each template goes into the directory of its language,
// and all others into variants/.
func (s screenshots) capture(p *person, who string) {
	p.t.Helper()
	name := see(p, chromedp.Evaluate[string](`document.documentElement.lang + "/" + document.body.dataset.template`))
	if s[name] || p.look.narrow || p.look.dark {
		page := strings.NewReplacer("/", "-", "?", "-", "=", "-", "&", "-", "%", "").Replace(kindOf(p.t, see(p, chromedp.Location())))
		name = "variants/" + who + "-" + cmp.Or(strings.Trim(page, "-"), "first") + "-" + p.look.String()
	}
	if s[name] {
		return
	}
	s[name] = true
	file := filepath.Join(*screens, name+".png")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(file, see(p, chromedp.FullScreenshot(100)), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// request performs "GET PATH" or "POST PATH FORM", where FORM is URL-encoded.
func (p *person) request(line string) {
	p.t.Helper()
	words := strings.Fields(line)
	if words[0] == "GET" {
		p.open(words[1])
		return
	}
	form, err := url.ParseQuery(words[2])
	if err != nil {
		p.t.Fatal(err)
	}
	fields, _ := json.Marshal(form) // strings always encode
	if _, err := p.goes(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
		const add = (parent, tag, values) => parent.appendChild(Object.assign(document.createElement(tag), values));
		const form = add(document.body, "form", {method: "post", action: %q});
		for (const [name, [value]] of Object.entries(%s)) add(form, "input", {name, value});
		form.submit();
	}`, words[1], fields))); err != nil {
		p.t.Fatalf("%s: %v", line, err)
	}
}

// unlinked lists, by user, requests for the pages that following links does not reach.
var unlinked = map[string][]string{
	"marloes": {
		"GET /find?q=info@jansen.example", "GET /complaint", "GET /webhooks", "GET /queues/hold?pick=account/jansen", "GET /confirm?do=remove&pick=account/jansen",
		"POST /people/add name=sanne&role=helpdesk", "POST /customers/jansen/relay/add server=office",
		"POST /customers/jansen/port25/complaint complaint=Spam+reported+by+a+recipient", "POST /customers/jansen/events/webhooks url=https://hooks.jansen.example/mail",
	},
	"jansen": {
		"GET /my/domains", "GET /my/domains/jansen.example", "GET /my/quarantine/back?id=00000000ABC00", "GET /missing",
		"POST /my/mail/2 do=trash&uid=1", "POST /my/sending/secret server=office", "POST /my/domains/jansen.example/mirror/send again=1",
	},
}

// TestScreens writes a screenshot of every page, and fails if it misses a template.
func TestScreens(t *testing.T) {
	tier.Long(t)
	if *screens == "" {
		t.Skip("make screens")
	}
	w, s := demo(t), screenshots{}
	w.command(t, "rule", "add", "hold", "--subject", "*lottery*", "--reason", "spam run")
	languages, styles := []look{{language: "en"}, {language: "nl"}}, []look{{narrow: true}, {dark: true}}
	looks := map[string][]look{"marloes": slices.Concat(languages[:1], styles), "anna": languages[:1], "netwerkhulp": languages, "jansen": slices.Concat(languages, styles)}
	for _, who := range []string{"marloes", "jansen", "netwerkhulp", "anna"} {
		for _, l := range looks[who] {
			t.Run(who+", "+l.String(), func(t *testing.T) {
				p := sits(t, w, l).logsIn(who)
				if who == "marloes" {
					p.open("/customers/jansen") // an account with warnings
					s.capture(p, who)
				}
				p.walk(most, func(string) { s.capture(p, who) })
				for _, line := range unlinked[who] {
					if l.language != "" || strings.HasPrefix(line, "GET") {
						p.request(line)
						s.capture(p, who)
					}
				}
			})
		}
	}
	for _, l := range languages {
		t.Run("login, "+l.String(), func(t *testing.T) {
			p := sits(t, w, l)
			for _, path := range []string{"/login", "/link?t=example", "/login/code"} {
				p.open(path)
				s.capture(p, "anonymous")
			}
			p = sits(t, localhost(t).withCustomer(t), l)
			p.logsIn("jansen").open("/me/passkey")
			s.capture(p, "jansen")
			p = sits(t, rateLimited(t).withCustomer(t), l)
			p.logsIn("jansen").open("/my/settings")
			s.capture(p, "jansen")
		})
	}
	s.checkComplete(t)
}

// rateLimited starts a server on which a customer may open one page per minute.
func rateLimited(t *testing.T) *town {
	t.Helper()
	address := "127.0.0.1:" + harness.FreePort(t)
	server := harness.NewServer(t, harness.Isolated().With(harness.Settings{"api.address": address, "api.rate_limit.customer": 1, "relay.listen": []string{}}))
	server.Start()
	return &town{URL: "http://" + address, Data: server.Data}
}

// withCustomer adds the customer jansen.
func (w *town) withCustomer(t *testing.T) *town {
	t.Helper()
	w.command(t, "account", "add", "jansen")
	var made struct{ Secret string }
	if err := json.Unmarshal([]byte(w.command(t, "account", "password", "jansen", "--generate", "-o", "json")), &made); err != nil {
		t.Fatal(err)
	}
	w.Doors = append(w.Doors, struct{ Role, Name, Password string }{"customer", "jansen", made.Secret})
	return w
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
		if !s["nl/"+name] && (strings.HasPrefix(name, "customer-") || slices.Contains(translated, name)) {
			t.Errorf("no Dutch screenshot of %s", name)
		}
	}
}

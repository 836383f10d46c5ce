package api

import (
	"html"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/portal"
)

// browser simulates a web browser that uses the fixture's portal.
type browser struct {
	fx       *fixture
	portal   *portal.Server
	cookies  map[string]*http.Cookie
	lastPath string // sent as the Referer
}

// newBrowser creates a user and returns a browser that is logged in as that user.
func (fx *fixture) newBrowser(name, role string) *browser {
	fx.t.Helper()
	fx.addUser(name, role)
	b := &browser{fx: fx, cookies: map[string]*http.Cookie{}, portal: portal.New(portal.Config{TimeZone: "UTC"}, portal.Deps{API: fx.server.LocalHandler(), Node: "n1", Hostname: "mx1.provider.example",
		Version: "test", Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})}
	if code, text := b.post("/login", url.Values{"login": {name}, "password": {longPassword}}); code != 200 || !strings.Contains(text, "Find a message") {
		fx.t.Fatal(code, text)
	}
	return b
}

// get fetches a page, following redirects.
func (b *browser) get(path string) (int, string) { return b.request("GET", path, nil) }

// post sends a form.
func (b *browser) post(path string, form url.Values) (int, string) {
	return b.request("POST", path, form)
}

func (b *browser) request(method, path string, form url.Values) (int, string) {
	r := httptest.NewRequest(method, path, strings.NewReader(form.Encode()))
	if form != nil {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if b.lastPath != "" {
		r.Header.Set("Referer", "http://"+r.Host+b.lastPath)
	}
	for _, c := range b.cookies {
		r.AddCookie(c)
	}
	rec := httptest.NewRecorder()
	b.portal.ServeHTTP(rec, r)
	for _, c := range rec.Result().Cookies() {
		if b.cookies[c.Name] = c; c.MaxAge < 0 {
			delete(b.cookies, c.Name)
		}
	}
	if rec.Code == http.StatusSeeOther {
		return b.request("GET", rec.Header().Get("Location"), nil)
	}
	if method == "GET" {
		b.lastPath = path
	}
	return rec.Code, rec.Body.String()
}

var (
	hiddenField = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)">`)
	noteLink    = regexp.MustCompile(`role="status">([^<]*) <a href="([^"]*)"`)
	headline    = regexp.MustCompile(`<h1>([^<]*)`)
)

// hiddenFields returns the hidden fields of a page's confirmation form.
func hiddenFields(page string) url.Values {
	q := url.Values{}
	for _, f := range hiddenField.FindAllStringSubmatch(page[strings.Index(page, `action="/confirm"`):], -1) {
		q.Add(html.UnescapeString(f[1]), html.UnescapeString(f[2]))
	}
	return q
}

func pageTitle(page string) string {
	if m := headline.FindStringSubmatch(page); m != nil {
		return strings.TrimSpace(html.UnescapeString(m[1]))
	}
	return page
}

// countFrom returns the number of queued messages from sender.
func (fx *fixture) countFrom(sender string) int {
	return len(collect(fx.t, fx.admin.Messages(fx.ctx(), wire.Filter{Sender: sender}, client.Page{})))
}

// An operator removes a suspected spammer's mail from all queues, and then undoes the removal.
func TestMailIsRemovedByAPageAndBroughtBack(t *testing.T) {
	fx := newFixture(t)
	for _, login := range []string{"jansen", "smit"} {
		fx.addAccount(login)
		for range 3 {
			fx.enqueue("account/"+login, "win@bonus.example", "info@"+login+".example", 100, time.Hour)
		}
		fx.enqueue("account/"+login, "anna@dakwerk.example", "info@"+login+".example", 100, time.Hour)
	}
	b := fx.newBrowser("marloes", "operator")
	_, page := b.get("/queues?by=message&sender=@bonus.example")
	if !strings.Contains(page, "win@bonus.example") || strings.Contains(page, "dakwerk") {
		t.Fatal(page)
	}
	_, page = b.get("/confirm?do=remove&by=message&sender=@bonus.example&all=1")
	if pageTitle(page) != "Remove 6 messages in 2 queues?" {
		t.Fatal(pageTitle(page))
	}
	form := hiddenFields(page)
	time.Sleep(2 * time.Millisecond)
	fx.enqueue("account/jansen", "win@bonus.example", "info@jansen.example", 100, 0) // arrives after the confirmation page was shown
	code, page := b.post("/confirm", form)
	if code != 422 || !strings.Contains(page, "Enter a reason") || fx.countFrom("@bonus.example") != 7 {
		t.Fatal(code, page)
	}
	form = hiddenFields(page)
	form.Set("reason", "case 4711")
	code, page = b.post("/confirm", form)
	note := noteLink.FindStringSubmatch(page)
	if code != 200 || note == nil || note[1] != "6 messages removed." || fx.countFrom("@bonus.example") != 1 || fx.countFrom("@dakwerk.example") != 2 {
		t.Fatal(code, note, page)
	}
	// another operator's removal must not be undone
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Sender: "@dakwerk.example"}}, nil))
	_, page = b.get(html.UnescapeString(note[2]))
	if pageTitle(page) != "Restore 6 messages in 2 queues?" {
		t.Fatal(pageTitle(page))
	}
	form = hiddenFields(page)
	form.Set("reason", "it was no spam")
	if code, page = b.post("/confirm", form); code != 200 || fx.countFrom("@bonus.example") != 7 || fx.countFrom("@dakwerk.example") != 0 {
		t.Error(code, fx.countFrom("@bonus.example"), fx.countFrom("@dakwerk.example"), page)
	}
}

// An excluded message is unaffected, whether the selection is by ID or by filter.
func TestOneMessageIsLeftOut(t *testing.T) {
	for _, by := range []string{"filter", "ids"} {
		fx := newFixture(t)
		fx.addAccount("jansen")
		ids := url.Values{"do": {"hold"}}
		for range 3 {
			ids.Add("id", fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 100, time.Hour))
		}
		if by == "filter" {
			ids = url.Values{"do": {"hold"}, "pick": {"account/jansen"}}
		}
		b := fx.newBrowser("marloes", "operator")
		_, page := b.get("/confirm?" + ids.Encode())
		form := hiddenFields(page)
		out := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))[1].QueueID
		form.Set("leave", out)
		if _, page = b.post("/confirm", form); pageTitle(page) != "Hold 2 messages?" {
			t.Fatal(by, pageTitle(page))
		}
		form = hiddenFields(page)
		form.Set("reason", "a question")
		b.post("/confirm", form)
		for _, m := range collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{})) {
			if held := m.QueueName == wire.StateHold; held != (m.QueueID != out) {
				t.Errorf("by %s: %s is %s", by, m.QueueID, m.QueueName)
			}
		}
	}
}

// Opening a customer's message is audited before any content is shown. Help desk users cannot open messages.
func TestOpeningAMessageIsAudited(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueInQueues("<script>alert(1)</script>", "account/jansen")
	opened := func() (out []string) {
		for _, r := range collect(t, fx.admin.Audit(fx.ctx(), client.AuditFilter{Action: "message open"}, client.Page{})) {
			out = append(out, r.By+" "+r.Object)
		}
		return out
	}
	helpdesk := fx.newBrowser("anna", "helpdesk")
	if code, page := helpdesk.post("/messages/"+id+"/text", url.Values{"part": {"header"}}); code != 403 || strings.Contains(page, "alert(1)") {
		t.Errorf("help desk: %d %s", code, page)
	}
	if _, page := helpdesk.get("/messages/" + id + "/text"); strings.Contains(page, "<button name") || !strings.Contains(page, "Only operators can open") {
		t.Error(page)
	}
	if got := opened(); len(got) != 0 {
		t.Error(got)
	}
	b := fx.newBrowser("marloes", "operator")
	b.get("/messages/" + id)
	b.get("/messages/" + id + "/text")
	if got := opened(); len(got) != 0 {
		t.Errorf("viewing the confirmation page must not open the message: %q", got)
	}
	_, page := b.post("/messages/"+id+"/text", url.Values{"part": {"header"}})
	if !strings.Contains(page, "Subject: &lt;script&gt;alert(1)&lt;/script&gt;") || strings.Contains(page, "<script>alert") {
		t.Error(page)
	}
	if got := opened(); len(got) != 1 || got[0] != "person/marloes account/jansen "+id {
		t.Errorf("%q", got)
	}
	fx.commandErr = mail.Fail(mail.Unavailable, "no leader")
	if code, page := b.post("/messages/"+id+"/text", url.Values{"part": {"text"}}); code != 503 {
		t.Errorf("a text is shown that cannot be noted: %d %s", code, page)
	}
}

func TestWhereAMessageIsFound(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("jansens-bakery")
	id := fx.enqueueInQueues("hello", "account/jansen")
	for text, want := range map[string]string{
		id: "message " + id, strings.ToLower(id): "message " + id, "Jansen": "account jansen", "jans": "account jansen, account jansens-bakery",
		"jansen.example": "account jansen", "@jansen.example": "account jansen", "192.0.2.10": "account jansen", "<x@jansen.example>": "account jansen, message " + id,
		"\"X. Jansen\" <x@Jansen.example> ": "account jansen, message " + id, "mail.jansen.example": "account jansen", "mail.nowhere.example": "",
		"friend@else.example": "message " + id, "else.example": "message " + id, "nobody": "", "nobody@nowhere.example": "", "a b": "", "\x00<script>": "",
	} {
		f, err := fx.admin.Find(fx.ctx(), text)
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		var got []string
		for _, h := range f.Hits {
			got = append(got, h.Kind+" "+h.Name)
		}
		if strings.Join(got, ", ") != want || len(f.Looked) == 0 {
			t.Errorf("%q leads to %q; want %s (%q)", text, got, want, f.Looked)
		}
	}
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	for ip, ours := range map[string]bool{"203.0.113.1": true, "203.0.113.2": false} { // abuse complaints cite source IPs
		if f, err := fx.admin.Find(fx.ctx(), ip); err != nil || f.Ours != ours || strings.Contains(strings.Join(f.Else, " "), "bsmtpd header check") != ours {
			t.Errorf("%s: %+v, %v", ip, f, err)
		}
	}
	b := fx.newBrowser("marloes", "operator")
	if _, page := b.get("/find?q=" + id); pageTitle(page) != "hello" {
		t.Errorf("the ID leads to %s", pageTitle(page))
	}
	if code, page := b.get("/find?q=%3Cscript%3E"); code != 200 || !strings.Contains(page, "No results") || strings.Contains(page, "<script>") {
		t.Error(code, page)
	}
}

// Every mail page is rendered with no data, with hostile text, and for a help desk user.
func TestUntrustedTextIsEscapedOnMailPages(t *testing.T) {
	fx := newFixture(t)
	b := fx.newBrowser("marloes", "operator")
	pages := []string{"/", "/queues", "/queues?by=sender", "/queues?by=message", "/queues?by=message&state=trash", "/find?q=x@jansen.example", "/queues?name=%22%3E%3Cu%3E&why=x", "/queues?by=message&sender=%22%3E%3Cu%3E"}
	checkPages := func(b *browser, all ...string) {
		t.Helper()
		for _, path := range all {
			code, page := b.get(path)
			if code != 200 || strings.Contains(page, "<b>bold") || strings.Contains(page, `"><u>`) || strings.Contains(page, "\u202e") || strings.Contains(page, "<no value>") {
				t.Errorf("%s: %d %s", path, code, page)
			}
		}
	}
	checkPages(b, pages...)
	evil := "<b>bold</b>\u202e\"><u>"
	fx.addAccount("jansen")
	id := fx.enqueueInQueues(evil, "account/jansen", "out/x.example")
	fx.enqueue("account/jansen", `"<b>bold</b>"@x.example`, "x@jansen.example", 10, time.Hour)
	fx.failAttempt("account/jansen", "554 "+evil, 0)
	gone := fx.enqueueInQueues(evil, "account/jansen")
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{gone}, Reason: evil}, nil))
	fx.recount()
	pages = append(pages, "/messages/"+id, "/messages/"+gone, "/queues/account/jansen", "/queues/out/x.example", "/confirm?do=remove&pick=account/jansen", "/confirm?do=purge&id="+gone, "/queues/hold?pick=account/jansen")
	checkPages(b, pages...)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Reason: evil}))
	checkPages(b, pages...)
	pages = pages[:len(pages)-3]
	checkPages(fx.newBrowser("anna", "helpdesk"), pages...)
	checkPages(fx.newBrowser("sam", "support"), pages...)
}

// The API makes the authorization decisions, so portal forms cannot bypass them.
func TestHelpdeskCanOnlyRetry(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	helpdesk := fx.newBrowser("anna", "helpdesk")
	if code, page := helpdesk.post("/retry", url.Values{"pick": {"account/jansen"}}); code != 200 || !strings.Contains(page, "Retry started") {
		t.Error(code, page)
	}
	before := maps.Clone(fx.recordsWith("jansen"))
	for path, form := range map[string]url.Values{"/confirm": {"do": {"remove"}, "pick": {"account/jansen"}, "reason": {"x"}, "messages": {"9"}}, "/queues/hold": {"pick": {"account/jansen"}, "reason": {"x"}}, "/queues/release": {"pick": {"account/jansen"}}} {
		if code, page := helpdesk.post(path, form); code != 403 {
			t.Errorf("%s: %d %s", path, code, page)
		}
	}
	if !maps.Equal(before, fx.recordsWith("jansen")) {
		t.Error("help desk has changed something")
	}
}

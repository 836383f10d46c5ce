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

// browser is somebody who looks at the pages of a town.
type browser struct {
	w       *town
	pages   *portal.Server
	cookies map[string]*http.Cookie
	at      string // the last page
}

// browse logs a person in.
func (w *town) browse(name, role string) *browser {
	w.t.Helper()
	w.person(name, role)
	b := &browser{w: w, cookies: map[string]*http.Cookie{}, pages: portal.New(portal.Config{Zone: "UTC"}, portal.Deps{API: w.server.Local(), Node: "n1", Host: "mx1.provider.example",
		Version: "test", Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})}
	if code, text := b.send("/login", url.Values{"login": {name}, "password": {longPassword}}); code != 200 || !strings.Contains(text, "Find a message") {
		w.t.Fatal(code, text)
	}
	return b
}

// open gives a page, and the one that it leads to.
func (b *browser) open(path string) (int, string) { return b.ask("GET", path, nil) }

// send sends a form.
func (b *browser) send(path string, form url.Values) (int, string) { return b.ask("POST", path, form) }

func (b *browser) ask(method, path string, form url.Values) (int, string) {
	r := httptest.NewRequest(method, path, strings.NewReader(form.Encode()))
	if form != nil {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if b.at != "" {
		r.Header.Set("Referer", "http://"+r.Host+b.at)
	}
	for _, c := range b.cookies {
		r.AddCookie(c)
	}
	rec := httptest.NewRecorder()
	b.pages.ServeHTTP(rec, r)
	for _, c := range rec.Result().Cookies() {
		if b.cookies[c.Name] = c; c.MaxAge < 0 {
			delete(b.cookies, c.Name)
		}
	}
	if rec.Code == http.StatusSeeOther {
		return b.ask("GET", rec.Header().Get("Location"), nil)
	}
	if method == "GET" {
		b.at = path
	}
	return rec.Code, rec.Body.String()
}

var (
	hiddenField = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)">`)
	noteLink    = regexp.MustCompile(`role="status">([^<]*) <a href="([^"]*)"`)
	headline    = regexp.MustCompile(`<h1>([^<]*)`)
)

// hidden are the fields that a form brings along.
func hidden(page string) url.Values {
	q := url.Values{}
	for _, f := range hiddenField.FindAllStringSubmatch(page[strings.Index(page, `action="/confirm"`):], -1) {
		q.Add(html.UnescapeString(f[1]), html.UnescapeString(f[2]))
	}
	return q
}

func title(page string) string {
	if m := headline.FindStringSubmatch(page); m != nil {
		return strings.TrimSpace(html.UnescapeString(m[1]))
	}
	return page
}

// from counts waiting mail of a sender.
func (w *town) from(sender string) int {
	return len(collect(w.t, w.admin.Messages(w.ctx(), wire.Filter{Sender: sender}, client.Page{})))
}

// An operator removes a spammer's mail from all queues, finds out that it was none, and brings it back.
func TestMailIsRemovedByAPageAndBroughtBack(t *testing.T) {
	w := newTown(t)
	for _, login := range []string{"jansen", "smit"} {
		w.account(login)
		for range 3 {
			w.mail("account/"+login, "win@bonus.example", "info@"+login+".example", 100, time.Hour)
		}
		w.mail("account/"+login, "anna@dakwerk.example", "info@"+login+".example", 100, time.Hour)
	}
	b := w.browse("marloes", "operator")
	_, page := b.open("/queues?by=message&sender=@bonus.example")
	if !strings.Contains(page, "win@bonus.example") || strings.Contains(page, "dakwerk") {
		t.Fatal(page)
	}
	_, page = b.open("/confirm?do=remove&by=message&sender=@bonus.example&all=1")
	if title(page) != "Remove 6 messages in 2 queues?" {
		t.Fatal(title(page))
	}
	form := hidden(page)
	time.Sleep(2 * time.Millisecond)
	w.mail("account/jansen", "win@bonus.example", "info@jansen.example", 100, 0) // it came since
	code, page := b.send("/confirm", form)
	if code != 422 || !strings.Contains(page, "Enter a reason") || w.from("@bonus.example") != 7 {
		t.Fatal(code, page)
	}
	form = hidden(page)
	form.Set("reason", "case 4711")
	code, page = b.send("/confirm", form)
	note := noteLink.FindStringSubmatch(page)
	if code != 200 || note == nil || note[1] != "6 messages removed." || w.from("@bonus.example") != 1 || w.from("@dakwerk.example") != 2 {
		t.Fatal(code, note, page)
	}
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Sender: "@dakwerk.example"}}, nil)) // somebody else's deed stays
	_, page = b.open(html.UnescapeString(note[2]))
	if title(page) != "Restore 6 messages in 2 queues?" {
		t.Fatal(title(page))
	}
	form = hidden(page)
	form.Set("reason", "it was no spam")
	if code, page = b.send("/confirm", form); code != 200 || w.from("@bonus.example") != 7 || w.from("@dakwerk.example") != 0 {
		t.Error(code, w.from("@bonus.example"), w.from("@dakwerk.example"), page)
	}
}

// What is left out stays, whether messages were named one by one or by a filter.
func TestOneMessageIsLeftOut(t *testing.T) {
	for _, by := range []string{"filter", "ids"} {
		w := newTown(t)
		w.account("jansen")
		ids := url.Values{"do": {"hold"}}
		for range 3 {
			ids.Add("id", w.mail("account/jansen", "a@x.example", "info@jansen.example", 100, time.Hour))
		}
		if by == "filter" {
			ids = url.Values{"do": {"hold"}, "pick": {"account/jansen"}}
		}
		b := w.browse("marloes", "operator")
		_, page := b.open("/confirm?" + ids.Encode())
		form := hidden(page)
		out := collect(t, w.admin.Messages(w.ctx(), wire.Filter{}, client.Page{}))[1].QueueID
		form.Set("leave", out)
		if _, page = b.send("/confirm", form); title(page) != "Hold 2 messages?" {
			t.Fatal(by, title(page))
		}
		form = hidden(page)
		form.Set("reason", "a question")
		b.send("/confirm", form)
		for _, m := range collect(t, w.admin.Messages(w.ctx(), wire.Filter{}, client.Page{})) {
			if held := m.QueueName == wire.StateHold; held != (m.QueueID != out) {
				t.Errorf("by %s: %s is %s", by, m.QueueID, m.QueueName)
			}
		}
	}
}

// Who reads a customer's message is in the audit before he sees a word of it; help desk sees none.
func TestWhoOpensAMessageIsNoted(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id := w.letter("<script>alert(1)</script>", "account/jansen")
	opened := func() (out []string) {
		for _, r := range collect(t, w.admin.Audit(w.ctx(), client.AuditFilter{Action: "message open"}, client.Page{})) {
			out = append(out, r.By+" "+r.Object)
		}
		return out
	}
	desk := w.browse("anna", "helpdesk")
	if code, page := desk.send("/messages/"+id+"/text", url.Values{"part": {"header"}}); code != 403 || strings.Contains(page, "alert(1)") {
		t.Errorf("help desk: %d %s", code, page)
	}
	if _, page := desk.open("/messages/" + id + "/text"); strings.Contains(page, "<button name") || !strings.Contains(page, "Only operators can open") {
		t.Error(page)
	}
	if got := opened(); len(got) != 0 {
		t.Error(got)
	}
	b := w.browse("marloes", "operator")
	b.open("/messages/" + id)
	b.open("/messages/" + id + "/text")
	if got := opened(); len(got) != 0 {
		t.Errorf("looking at the question opens nothing: %q", got)
	}
	_, page := b.send("/messages/"+id+"/text", url.Values{"part": {"header"}})
	if !strings.Contains(page, "Subject: &lt;script&gt;alert(1)&lt;/script&gt;") || strings.Contains(page, "<script>alert") {
		t.Error(page)
	}
	if got := opened(); len(got) != 1 || got[0] != "person/marloes account/jansen "+id {
		t.Errorf("%q", got)
	}
	w.fail = mail.Fail(mail.Unavailable, "no leader")
	if code, page := b.send("/messages/"+id+"/text", url.Values{"part": {"text"}}); code != 503 {
		t.Errorf("a text is shown that cannot be noted: %d %s", code, page)
	}
}

func TestWhereAMessageIsFound(t *testing.T) {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	w.account("jansens-bakery")
	id := w.letter("hello", "account/jansen")
	for text, want := range map[string]string{
		id: "message " + id, strings.ToLower(id): "message " + id, "Jansen": "account jansen", "jans": "account jansen, account jansens-bakery",
		"jansen.example": "account jansen", "@jansen.example": "account jansen", "192.0.2.10": "account jansen", "<x@jansen.example>": "account jansen, message " + id,
		"\"X. Jansen\" <x@Jansen.example> ": "account jansen, message " + id, "mail.jansen.example": "account jansen", "mail.nowhere.example": "",
		"friend@else.example": "message " + id, "else.example": "message " + id, "nobody": "", "nobody@nowhere.example": "", "a b": "", "\x00<script>": "",
	} {
		f, err := w.admin.Find(w.ctx(), text)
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
	w.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	for ip, ours := range map[string]bool{"203.0.113.1": true, "203.0.113.2": false} { // complaints name it
		if f, err := w.admin.Find(w.ctx(), ip); err != nil || f.Ours != ours || strings.Contains(strings.Join(f.Else, " "), "bsmtpd header check") != ours {
			t.Errorf("%s: %+v, %v", ip, f, err)
		}
	}
	b := w.browse("marloes", "operator")
	if _, page := b.open("/find?q=" + id); title(page) != "hello" {
		t.Errorf("the ID leads to %s", title(page))
	}
	if code, page := b.open("/find?q=%3Cscript%3E"); code != 200 || !strings.Contains(page, "No results") || strings.Contains(page, "<script>") {
		t.Error(code, page)
	}
}

// Every page of mail, with text that wants to be more than that, with none, and for help desk.
func TestStrangersTextStaysTextOnPagesOfMail(t *testing.T) {
	w := newTown(t)
	b := w.browse("marloes", "operator")
	pages := []string{"/", "/queues", "/queues?by=sender", "/queues?by=message", "/queues?by=message&state=trash", "/find?q=x@jansen.example", "/queues?name=%22%3E%3Cu%3E&why=x", "/queues?by=message&sender=%22%3E%3Cu%3E"}
	look := func(b *browser, all ...string) {
		t.Helper()
		for _, path := range all {
			code, page := b.open(path)
			if code != 200 || strings.Contains(page, "<b>bold") || strings.Contains(page, `"><u>`) || strings.Contains(page, "\u202e") || strings.Contains(page, "<no value>") {
				t.Errorf("%s: %d %s", path, code, page)
			}
		}
	}
	look(b, pages...)
	evil := "<b>bold</b>\u202e\"><u>"
	w.account("jansen")
	id := w.letter(evil, "account/jansen", "out/x.example")
	w.mail("account/jansen", `"<b>bold</b>"@x.example`, "x@jansen.example", 10, time.Hour)
	w.attempt("account/jansen", "554 "+evil, 0)
	gone := w.letter(evil, "account/jansen")
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", IDs: []string{gone}, Reason: evil}, nil))
	w.recount()
	pages = append(pages, "/messages/"+id, "/messages/"+gone, "/queues/account/jansen", "/queues/out/x.example", "/confirm?do=remove&pick=account/jansen", "/confirm?do=purge&id="+gone, "/queues/hold?pick=account/jansen")
	look(b, pages...)
	run(t, w.admin.HoldQueue(w.ctx(), "account/jansen", wire.QueueHold{Reason: evil}))
	look(b, pages...)
	pages = pages[:len(pages)-3]
	look(w.browse("anna", "helpdesk"), pages...)
}

// The calls that pages make are the ones that decide: whoever may not act there, may not by a form.
func TestHelpDeskOnlyTriesAgain(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.mail("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	desk := w.browse("anna", "helpdesk")
	if code, page := desk.send("/retry", url.Values{"pick": {"account/jansen"}}); code != 200 || !strings.Contains(page, "Retry started") {
		t.Error(code, page)
	}
	before := maps.Clone(w.rowsWith("jansen"))
	for path, form := range map[string]url.Values{"/confirm": {"do": {"remove"}, "pick": {"account/jansen"}, "reason": {"x"}, "messages": {"9"}}, "/queues/hold": {"pick": {"account/jansen"}, "reason": {"x"}}, "/queues/release": {"pick": {"account/jansen"}}} {
		if code, page := desk.send(path, form); code != 403 {
			t.Errorf("%s: %d %s", path, code, page)
		}
	}
	if !maps.Equal(before, w.rowsWith("jansen")) {
		t.Error("help desk has changed something")
	}
}

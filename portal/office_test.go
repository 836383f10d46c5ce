package portal

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// desk is the pages in front of an API that answers what a test says.
type desk struct {
	t       *testing.T
	pages   *Server
	role    string
	account mail.Login     // that a customer logs in for
	calls   map[string]any // answers by "METHOD /path" behind the API's prefix, with * for a name; []any are lines
	said    []string       // "METHOD /path body" of what changed something
}

var aValue = regexp.MustCompile(`="[^"]*"`)

var aPlace = regexp.MustCompile(`^(GET /(?:accounts|domains|queues/\w+|quarantine|people|logins|messages)/)[^/?]+`)

func newDesk(t *testing.T, calls map[string]any) *desk {
	d := &desk{t: t, role: "operator", calls: calls}
	d.pages = New(Config{Zone: "UTC"}, Deps{API: d, Node: "n1", Host: "mx1.provider.example", Version: "test", Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	return d
}

// ServeHTTP is the API.
func (d *desk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.Method + " " + strings.TrimPrefix(r.URL.Path, wire.Prefix)
	if path == "GET /me" {
		json.NewEncoder(w).Encode(wire.Me{Name: "person/marloes", Role: d.role, Account: d.account, Scope: "admin"})
		return
	}
	if r.Method != http.MethodGet {
		body, _ := io.ReadAll(r.Body)
		d.said = append(d.said, strings.TrimSpace(path+" "+strings.TrimSpace(string(body))))
	}
	answer, ok := d.calls[path]
	if !ok {
		answer, ok = d.calls[aPlace.ReplaceAllString(path, "$1*")]
	}
	if f, ok := answer.(func(*http.Request) any); ok {
		answer = f(r)
	}
	switch x := answer.(type) {
	case nil:
		if !ok && r.Method == http.MethodGet {
			d.t.Errorf("nobody has an answer to %s", path)
		}
		w.WriteHeader(http.StatusNoContent)
	case wire.Problem:
		w.WriteHeader(x.Status)
		json.NewEncoder(w).Encode(x)
	case []any:
		for _, one := range x {
			json.NewEncoder(w).Encode(one)
		}
	default:
		json.NewEncoder(w).Encode(x)
	}
}

// ask opens a page, or sends a form.
func (d *desk) ask(path string, form url.Values) (int, string, http.Header) {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	if form != nil {
		r = httptest.NewRequest(http.MethodPost, path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
	w := httptest.NewRecorder()
	d.pages.ServeHTTP(w, r)
	return w.Code, w.Body.String(), w.Header()
}

// hostile is what strangers write into subjects, names and replies.
const hostile = "<script>alert(1)</script>\"'\u202e\u0007<b>x"

// full fills a value with hostile text and one of everything.
func full(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(hostile)
	case reflect.Int, reflect.Int64:
		v.SetInt(3)
	case reflect.Uint64:
		v.SetUint(3)
	case reflect.Float64:
		v.SetFloat(99.5)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		full(v.Elem(), depth)
	case reflect.Slice:
		if depth < 6 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			full(v.Index(0), depth+1)
		}
	case reflect.Struct:
		switch v.Interface().(type) {
		case time.Time:
			v.Set(reflect.ValueOf(time.Now().Add(-time.Hour)))
			return
		case netip.Addr:
			v.Set(reflect.ValueOf(netip.MustParseAddr("192.0.2.1")))
			return
		}
		for i := range v.NumField() {
			full(v.Field(i), depth+1)
		}
	}
}

func fullOf[T any]() T {
	var out T
	full(reflect.ValueOf(&out).Elem(), 0)
	return out
}

func lineOf[T any]() any { return []any{fullOf[T]()} }

// everything answers all that the pages of the office ask, with words of strangers in it.
func everything() map[string]any {
	domain, account, kept := fullOf[wire.Domain](), fullOf[wire.AccountInfo](), fullOf[wire.Quarantined]()
	domain.Login, domain.Name, account.Login, kept.QueueID = "jansen", "jansen.example", "jansen", "00000000ABC00" // these are names that the API has checked
	domain.Kind = ""                                                                                               // of a pushed domain the pages show most
	watch := fullOf[wire.DNSStatus]()
	watch.Off = ""
	return map[string]any{
		"GET /customers": fullOf[wire.Customers](), "GET /accounts/*": account, "GET /accounts/*/explain": fullOf[wire.Explain](),
		"GET /access": lineOf[wire.Access](), "GET /access/summary": fullOf[wire.AccessSummary](), "GET /accounts/*/access": fullOf[wire.Access](), "GET /accounts/*/access/cases/1": fullOf[wire.AccessCase](),
		"GET /accounts/*/trail": fullOf[wire.Trail](), "GET /relay/explain": fullOf[wire.RelayExplain](), "GET /accounts/*/relay-servers": lineOf[wire.RelayServer](),
		"GET /accounts/*/relay-limits": fullOf[wire.RelayLimits](), "GET /usage": lineOf[wire.Usage](), "GET /queues/*/*": fullOf[wire.QueueSummary](), "GET /queues/quarantine/*": fullOf[wire.QueueSummary](),
		"GET /accounts/*/filter": fullOf[wire.FilterInForce](), "GET /accounts/*/passwords": lineOf[wire.PasswordInfo](), "GET /sessions": lineOf[wire.SessionInfo](), "GET /people": []any{wire.Person{Name: hostile, Role: "partner"}},
		"GET /accounts/*/forwards": lineOf[wire.Forward](), "GET /domains/*": domain, "GET /domains/*/check": fullOf[wire.DomainCheck](), "GET /domains/*/recipients-summary": fullOf[wire.Recipients](),
		"GET /domains/*/removal": fullOf[wire.RemovedDomain](), "GET /removed-domains": lineOf[wire.RemovedDomain](),
		"GET /domains/*/filter": fullOf[wire.FilterInForce](), "GET /domains/*/recipients": lineOf[wire.KnownRecipient](), "GET /domains/*/dkim": fullOf[wire.DKIM](), "GET /domains/*/mirror": fullOf[wire.Mirror](), "GET /domains/*/spf": fullOf[wire.SPF](), "GET /history": lineOf[wire.HistoryRow](),
		"GET /rules": []wire.Rule{fullOf[wire.Rule]()}, "GET /rules/7": fullOf[wire.Rule](), "POST /rules/trials": fullOf[wire.RuleTrial](),
		"GET /feeds": fullOf[wire.Feed](), "GET /accounts/*/feed": fullOf[wire.Feed](), "GET /accounts/*/events": fullOf[wire.Events](), "GET /webhooks": lineOf[wire.Webhook](), "GET /accounts/*/webhooks/1": fullOf[wire.Webhook](),
		"GET /live": fullOf[wire.Live](), "GET /trace": lineOf[wire.TraceLine](),
		"GET /dns": watch, "GET /dns/domains": lineOf[wire.DNSDomain](), "GET /domains/*/dns": fullOf[wire.DNSDomain](),
		"GET /quarantine": []any{kept}, "GET /quarantine/*": []wire.Quarantined{kept}, "GET /lists": lineOf[wire.ListEntry](), "GET /delivery/suspensions": []wire.Suspension{fullOf[wire.Suspension]()},
		"GET /cluster": fullOf[wire.Cluster](), "GET /cluster/tokens": []wire.ClusterToken{fullOf[wire.ClusterToken]()}, "GET /relay/pool": fullOf[wire.RelayPool](), "GET /relay/senders": fullOf[wire.RelaySenders](), "GET /delivery/sources": fullOf[wire.Sources](), "GET /delivery/announcements": []wire.Announcement{fullOf[wire.Announcement]()}, "POST /delivery/announcements": fullOf[wire.Announcement](), "GET /audit": lineOf[wire.AuditRecord](), "GET /logins": lineOf[wire.Presence](),
	}
}

var officePaths = []string{"/sessions", "/sessions/trace?account=jansen", "/customers", "/customers?q=x", "/customers/new", "/customers/jansen", "/customers/jansen?live=1", "/customers/jansen/hold", "/customers/jansen/change", "/customers/jansen/filter", "/customers/jansen/filter?domain=jansen.example",
	"/customers/jansen/route", "/customers/jansen/trail", "/customers/jansen/access", "/customers/jansen/password/remove", "/customers/jansen/factor", "/customers/jansen/forwards", "/customers/jansen/forwards/remove?from=%3Cscript%3Ealert(1)",
	"/customers/jansen/domains/new", "/customers/jansen/domains/jansen.example", "/customers/jansen/domains/jansen.example/kind", "/customers/jansen/domains/jansen.example/ages", "/customers/jansen/domains/jansen.example/remove", "/customers/jansen/relay", "/customers/jansen/relay/trust?status=unsafe&server=%3Cscript%3Ealert(1)", "/customers/jansen/remove",
	"/rules/new", "/rules/new?account=%3Cscript%3Ealert(1)", "/rules/7", "/rules/7/end",
	"/webhooks", "/customers/jansen/events", "/customers/jansen/events/webhooks/1",
	"/dns", "/dns?state=wrong", "/dns/send", "/dns/skip",
	"/port25", "/port25?all=1", "/port25/accept", "/customers/jansen/port25", "/customers/jansen/port25/cases/1", "/customers/jansen/port25/decide?decision=grant&address=%3Cscript%3Ealert(1)", "/customers/jansen/port25/disconnect?session=%3Cscript%3Ealert(1)",
	"/senders", "/senders?since=1440", "/cluster/pool", "/cluster/sources", "/cluster/sources/announce?addresses=%3Cscript%3Ealert(1)&from=2027-01-15", "/cluster/sources/withdraw?address=%3Cscript%3Ealert(1)", "/complaint", "/history", "/history?from=%3Cscript%3Ealert(1)&account=jansen", "/quarantine", "/rules", "/rules?all=1", "/rules?account=jansen", "/rules/remove?whom=%3Cscript%3Ealert(1)", "/cluster", "/cluster/transfer", "/cluster/nodes/n2/remove", "/cluster/rotate", "/audit", "/audit?object=%3Cscript%3Ealert(1)"}

// Whatever somebody has written into a subject, a name, a reason or his server's words is shown as
// what it is.
func TestStrangersWordsStayTextInTheOffice(t *testing.T) {
	d := newDesk(t, everything())
	for _, path := range officePaths {
		code, text, h := d.ask(path, nil)
		if code != http.StatusOK {
			t.Errorf("%s: %d %s", path, code, text[max(0, len(text)-900):])
		}
		for _, bad := range []string{"<script>alert", "<b>x", "\u202e", "\u0007", "ZgotmplZ"} {
			if bad == "\u202e" { // a form gives back what it was given
				text = aValue.ReplaceAllString(text, "")
			}
			if i := strings.Index(text, bad); i >= 0 {
				t.Errorf("%s has %q: %s", path, bad, text[max(0, i-200):min(len(text), i+60)])
			}
		}
		if strings.Contains(text, " style") || !strings.Contains(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: a style of its own, or no policy", path)
		}
	}
}

// Whoever has nothing yet is told what to do next.
// "We cannot send": his server is blocked for spam, and all that comes in is well. Neither the help desk nor he himself
// may read that all is well.
func TestWhoCannotSendIsNotToldThatAllIsWell(t *testing.T) {
	const says, do = "One of your servers has sent mail that looked like spam.", "Look for a virus."
	calls := everything()
	calls["GET /accounts/*/explain"] = wire.Explain{Login: "jansen", Verdict: wire.OK, Says: "Your inbound mail is being delivered normally.", Checks: []wire.Check{{Name: "server", Verdict: wire.OK}}}
	calls["GET /relay/explain"] = wire.RelayExplain{Verdict: wire.Bad, Says: says, Checks: []wire.Check{{Name: "server", Verdict: wire.Bad, Found: "server jansen/x has been unsafe for 2 h", Says: says, Do: do}}}
	calls["GET /queues"] = []any{}
	d := newDesk(t, calls)
	_, page, _ := d.ask("/customers/jansen", nil)
	for _, want := range []string{"Outbound mail: server jansen/x has been unsafe", says + " " + do} {
		if !strings.Contains(page, want) {
			t.Errorf("the help desk does not read %q", want)
		}
	}
	d.role, d.account = "customer", "jansen"
	code, page, _ := d.ask("/my/", nil)
	if code != http.StatusOK || strings.Contains(page, "No problems found") || strings.Contains(page, "delivered normally") || !strings.Contains(page, strings.TrimSuffix(says, ".")) {
		t.Errorf("%d: he reads\n%s", code, page)
	}
}

func TestEmptyPagesOfTheOfficeSayWhatToDo(t *testing.T) {
	d := newDesk(t, map[string]any{"GET /customers": wire.Customers{}, "GET /logins": []any{}, "GET /history": []any{}, "GET /quarantine": []any{}, "GET /lists": []any{}, "GET /rules": []any{}, "GET /delivery/suspensions": []wire.Suspension{},
		"GET /cluster": wire.Problem{Status: 409, Kind: "conflict", Detail: "this server takes no part in a cluster"}, "GET /audit": []any{}, "GET /relay/pool": wire.RelayPool{}, "GET /relay/senders": wire.RelaySenders{}, "GET /delivery/sources": wire.Sources{}, "GET /delivery/announcements": []any{}})
	for path, says := range map[string]string{"/customers": "Add your first customer", "/customers?q=piet": "add a customer", "/history": "entire history", "/quarantine": "The quarantine is empty", "/rules": "No entries. Mail is filtered normally",
		"/cluster": "then join two more", "/audit": "No entries yet", "/cluster/pool": "relay.pool", "/senders": "No mail was sent in this period", "/cluster/sources": "No announcements"} {
		if code, text, _ := d.ask(path, nil); code != http.StatusOK || !strings.Contains(text, says) {
			t.Errorf("%s does not say %q: %d %s", path, says, code, text)
		}
	}
}

// A form that cannot be done comes back with what was typed, and a change that needs a reason does not
// happen without one.
func TestFormsOfTheOffice(t *testing.T) {
	calls := everything()
	calls["GET /accounts/*"] = wire.AccountInfo{Account: wire.Account{Login: "jansen", Locale: "nl"}, Domains: []wire.Domain{{Name: "jansen.example", Login: "jansen"}}}
	calls["POST /accounts"] = wire.Problem{Status: 409, Kind: "exists", Detail: "address 192.0.2.10 belongs to account bakker"}
	calls["PUT /accounts/jansen/route"] = wire.RouteTrial{Route: "192.0.2.7:25", Verdict: wire.Bad, Checks: []wire.Check{{Name: "server", Verdict: wire.Bad, Found: "nothing listens", Advice: "start it"}}}
	calls["PATCH /domains/jansen.example/ages"] = wire.DomainAges{MaxAge: "2d", Returns: 3}
	calls["PUT /accounts/jansen/password"] = wire.NewPassword{Account: "jansen", Name: "jansen", Secret: "made-up-secret"}
	d := newDesk(t, calls)
	for _, c := range []struct {
		path, form string
		code       int
		shows      string
		says       string // to the API
	}{
		{"/customers/new", "login=jansen&address=192.0.2.10&contact=k%40x.example", 422, `value="k@x.example"`, `POST /accounts {"login":"jansen","addresses":["192.0.2.10"],"contact":"k@x.example"}`},
		{"/customers/new", "login=jansen&quota=lots", 422, "quota", ""},
		{"/customers/jansen/hold", "", 422, "enter a reason", ""},
		{"/customers/jansen/hold", "reason=he+moves", 303, "", `POST /queues/account/jansen/hold {"reason":"he moves"}`},
		{"/customers/jansen/route", "route=192.0.2.7&do=take", 422, "Save anyway", `PUT /accounts/jansen/route {"route":"192.0.2.7"}`},
		{"/customers/jansen/route", "route=192.0.2.7&do=try", 200, "nothing listens", `PUT /accounts/jansen/route {"route":"192.0.2.7","dry_run":true}`},
		{"/customers/jansen/password", "", 200, "made-up-secret", `PUT /accounts/jansen/password {}`},
		{"/rules/add", "whom=spam.example&list=block", 422, `value="spam.example"`, ""},
		{"/rules/suspend", "scope=all", 422, "enter a reason", ""},
		{"/customers/jansen/domains/jansen.example/ages", "max_age=2d&returns=2", 200, `name="returns" value="3"`, `PATCH /domains/jansen.example/ages {"delay_after":"","max_age":"2d","returns":2,"dry_run":true}`},
		{"/sessions/trace", "account=jansen&for=5s", 200, "Sessions: 1", ""},
		{"/rules/suspend", "kind=all&reason=fire", 200, "Inbound and outbound delivery stops on all nodes", ""},
		{"/rules/suspend", "scope=all&reason=fire&sure=yes", 303, "", `POST /delivery/suspensions {"scope":"all","reason":"fire"}`},
		{"/rules/suspend", "kind=account&scope=jansen&reason=fire", 303, "", `POST /delivery/suspensions {"scope":"account/jansen","reason":"fire"}`},
		{"/cluster/nodes/n2/remove", "", 422, "enter a reason", ""},
		{"/cluster/sources/announce", "addresses=192.0.2.9%2C+2001%3Adb8%3A%3A9&from=2027-01-15&reason=a+new+line", 303, "", `POST /delivery/announcements {"addresses":["192.0.2.9","2001:db8::9"],"from":"2027-01-15","reason":"a new line"}`},
		{"/cluster/sources/withdraw", "address=here", 422, "invalid IP address", ""},
	} {
		d.said = nil
		form, _ := url.ParseQuery(c.form)
		code, text, h := d.ask(c.path, form)
		if code != c.code || !strings.Contains(text, c.shows) || strings.Join(d.said, "\n") != c.says {
			t.Errorf("%s with %s: %d, asked %q\n%s", c.path, c.form, code, d.said, text[min(len(text), 2000):])
		}
		if strings.Contains(h.Get("Location")+h.Get("Set-Cookie"), "secret") {
			t.Errorf("%s: a secret is kept: %v", c.path, h)
		}
	}
	calls["POST /accounts"] = wire.Problem{Status: 422, Kind: "invalid", Detail: `contact: address "piet" has no @`}
	if _, text, _ := d.ask("/customers/new", url.Values{"login": {"piet"}, "contact": {"piet"}}); !strings.Contains(text, `<span class="error" id="contact-hint">`) {
		t.Error("what is wrong with his contact stands elsewhere:", text)
	}
	d.role = "helpdesk"
	d.said = nil
	if _, text, _ := d.ask("/customers/jansen/access", nil); !strings.Contains(text, "An operator can reset the password") {
		t.Error("who speaks to a customer that cannot log in reads nothing of what to do:", text)
	}
	for _, path := range []string{"/customers/jansen/hold", "/customers/jansen/password", "/rules/add", "/cluster/rotate", "/cluster/sources/announce"} {
		if code, text, _ := d.ask(path, url.Values{"reason": {"x"}}); code != http.StatusForbidden || !strings.Contains(text, "ask an operator to make this change") {
			t.Errorf("the help desk does %s: %d", path, code)
		}
	}
	if len(d.said) > 0 {
		t.Errorf("the help desk has changed %q", d.said)
	}
	if _, text, _ := d.ask("/customers/jansen", nil); strings.Contains(text, "Edit…") {
		t.Error("the help desk sees buttons that are not for it")
	}
}

// A partner with several customers sees whose pages he has open, and that he is still himself.
func TestAPartnerSeesForWhomHeActs(t *testing.T) {
	calls := everything()
	calls["GET /domains"] = []any{}
	d := newDesk(t, calls)
	d.role, d.account = "partner", "jansen"
	_, text, _ := d.ask("/as/jansen/senders", nil)
	if !strings.Contains(text, "You are managing jansen") || !strings.Contains(text, `<a href="/me">marloes</a>`) {
		t.Error(text)
	}
}

// A customer copies what he lets into his firewall from here.
func TestACustomerReadsFromWhenAnAddressCounts(t *testing.T) {
	calls := everything()
	calls["GET /relay/explain"], calls["GET /accounts/*/relay-limits"] = wire.RelayExplain{}, wire.RelayLimits{}
	calls["GET /delivery/sources"] = wire.Sources{Addresses: []string{"192.0.2.1"}, Ahead: []wire.SourceAhead{{Address: "192.0.2.9", From: "2027-01-15"}, {Address: hostile, From: hostile}}}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	code, text, _ := d.ask("/my/sending", nil)
	if code != http.StatusOK || !strings.Contains(text, `<code class="copy">192.0.2.9</code> starting 15 January 2027`) || strings.Contains(text, "<script>alert") || strings.Contains(aValue.ReplaceAllString(text, ""), "\u202e") {
		t.Errorf("%d %s", code, text)
	}
}

// Programs that nobody has a sentence for are called as the API calls them.
func TestACustomerReadsHowToSetUpHisServer(t *testing.T) {
	calls := everything()
	adv := wire.Advice{Account: "jansen", Sections: []wire.AdviceNote{{Title: "Ask for your mail"}}}
	for _, program := range []string{"postfix", "fetchmail, which asks by ETRN", "microsoft365, later", hostile} {
		adv.Sections[0].Snippets = append(adv.Sections[0].Snippets, wire.Snippet{For: program, Text: "x"})
	}
	calls["GET /accounts/*/advice"] = adv
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	code, text, _ := d.ask("/my/setup", nil)
	if code != http.StatusOK || strings.Contains(text, "<script>alert") {
		t.Errorf("%d %s", code, text)
	}
	for _, want := range []string{">Postfix<", ">fetchmail (ETRN)<", ">Microsoft 365 (after two days)<"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in %s", want, text)
		}
	}
}

// All that match are those that were counted: what the filter keeps meanwhile, nobody has seen.
func TestKeptMailThatComesMeanwhileIsLeftAlone(t *testing.T) {
	calls := everything()
	calls["POST /quarantine/actions"] = []any{wire.Progress{Seen: 3, Done: 3, Final: true}}
	d := newDesk(t, calls)
	_, text, _ := d.ask("/quarantine/act?do=remove&all=yes&sender=x", nil)
	_, rest, ok := strings.Cut(text, `name="at" value="`)
	at, _, _ := strings.Cut(rest, `"`)
	if _, err := time.Parse(time.RFC3339Nano, at); !ok || err != nil {
		t.Fatalf("the page does not know when it has counted: %v %s", err, text)
	}
	d.said = nil
	d.ask("/quarantine/act", url.Values{"do": {"remove"}, "all": {"yes"}, "sender": {"x"}, "at": {at}, "reason": {"spam"}})
	if said := strings.Join(d.said, "\n"); !strings.Contains(said, `"at":"`+at+`"`) {
		t.Errorf("removed was %s", said)
	}
}

// Who reads one address releases his mail, and teaches the filter of the account nothing: the API refuses that.
func TestAReaderReleasesHisMail(t *testing.T) {
	d := newDesk(t, map[string]any{"POST /quarantine/actions": []any{wire.Progress{Seen: 1, Done: 1, Final: true}}})
	d.account = "jansen"
	for role, learns := range map[string]bool{"customer": true, "reader": false} {
		d.role, d.said = role, nil
		d.ask("/my/quarantine", url.Values{"free": {"00000000ABC00"}})
		if said := strings.Join(d.said, "\n"); !strings.Contains(said, `"action":"release"`) || strings.Contains(said, `"learn":true`) != learns {
			t.Errorf("a %s says %s", role, said)
		}
	}
}

// endless is a form with a file that never ends.
type endless struct{ read int }

func (e *endless) Read(p []byte) (int, error) {
	head := "--x\r\nContent-Disposition: form-data; name=\"login\"; filename=\"a\"\r\n\r\n"
	n := 0
	if e.read < len(head) {
		n = copy(p, head[e.read:])
	}
	for i := n; i < len(p); i++ {
		p[i] = 'a'
	}
	if e.read += len(p); e.read > 1<<28 {
		return 0, io.ErrUnexpectedEOF // a disk has an end, too
	}
	return len(p), nil
}

func TestNobodyFillsTheDiskWithAForm(t *testing.T) {
	d := newDesk(t, map[string]any{})
	for path, most := range map[string]int{"/login": web.MaxPublicFormBytes, "/link": web.MaxPublicFormBytes, "/my/filter": web.MaxFormBytes} {
		var e endless
		r := httptest.NewRequest(http.MethodPost, path, &e)
		r.Header.Set("Content-Type", "multipart/form-data; boundary=x")
		r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
		d.role, d.account, d.calls = "customer", "jansen", everything()
		d.pages.ServeHTTP(httptest.NewRecorder(), r)
		if e.read > most+1<<20 {
			t.Errorf("%s takes %d MiB", path, e.read>>20)
		}
	}
}

// Servers that were asked to come again bring their mail later: whoever reads "refused" tells its sender
// something that is not so.
func TestWhatWasPutOffIsNotCalledRefused(t *testing.T) {
	late := wire.HistoryRow{ID: "000000000S002-1", Time: time.Unix(1, 0), Account: "jansen", Sender: "anna@shop.example", Recipients: []string{"info@jansen.example"},
		Verdict: "defer", State: "refused", Reply: "451 4.7.1 not now"}
	hit := wire.Hit{Kind: wire.HitMessage, Name: late.ID, State: late.State, Verdict: late.Verdict}
	calls := everything()
	calls["GET /history"], calls["GET /history/"+late.ID] = []any{late}, wire.History{Rows: []wire.HistoryRow{late}}
	calls["GET /messages/*"], calls["GET /find"] = wire.Problem{Status: 404, Kind: "not-found"}, wire.Found{Query: "x", Hits: []wire.Hit{hit, hit}}
	d := newDesk(t, calls)
	for path, says := range map[string]string{"/history": "deferred, sender will retry", "/find?q=x": "deferred, sender will retry", "/messages/" + late.ID: "<b>Deferred</b>",
		"/as/jansen/history": ">Deferred<", "/as/jansen/history/" + late.ID: "retries automatically"} {
		code, text, _ := d.ask(path, nil)
		_, text, _ = strings.Cut(text, "<main")
		said := regexp.MustCompile(`<option[^>]*>[^<]*`).ReplaceAllString(text, "")
		if code != http.StatusOK || !strings.Contains(said, says) || regexp.MustCompile(`(?i)(>|was )(rejected|refused)`).MatchString(said) {
			t.Errorf("%s does not say %q, or says refused: %d %s", path, says, code, said)
		}
	}
}

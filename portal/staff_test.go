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
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// fixture is a portal server backed by a fake API with canned responses.
type fixture struct {
	t         *testing.T
	server    *Server
	role      string
	account   mail.Login     // the logged-in customer's account
	responses map[string]any // keyed by "METHOD /path" without wire.Prefix, with * for a name; a []any is sent as JSON lines
	mutations []string       // "METHOD /path body" of each request other than GET
}

var attrValuePattern = regexp.MustCompile(`="[^"]*"`)

var resourcePattern = regexp.MustCompile(`^(GET /(?:accounts|domains|queues/\w+|quarantine|people|logins|messages|overview/topics)/)[^/?]+`)

func newServer(api http.Handler) *Server {
	return New(Config{TimeZone: "UTC"}, Deps{API: api, Node: "n1", Hostname: "mx1.provider.example", Version: "test", Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
}

// sharedServer serves all fixtures, so that the templates are parsed once. A test that changes the server needs its own.
var sharedServer = sync.OnceValue(func() *Server { return newServer(nil) })

// newFixture connects sharedServer to a new fake API, which replaces the previous one. The test must not be parallel.
func newFixture(t *testing.T, responses map[string]any) *fixture {
	fx := &fixture{t: t, server: sharedServer(), role: "operator", responses: responses}
	fx.server.site().API = fx
	return fx
}

// ServeHTTP implements the fake API.
func (fx *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.Method + " " + strings.TrimPrefix(r.URL.Path, wire.Prefix)
	if path == "GET /me" {
		json.NewEncoder(w).Encode(wire.Me{Name: "person/marloes", Role: fx.role, Account: fx.account, Scope: "admin", Operations: fx.operations(r)})
		return
	}
	if r.Method != http.MethodGet {
		body, _ := io.ReadAll(r.Body)
		fx.mutations = append(fx.mutations, strings.TrimSpace(path+" "+strings.TrimSpace(string(body))))
	}
	response, ok := fx.responses[path]
	if !ok {
		response, ok = fx.responses[resourcePattern.ReplaceAllString(path, "$1*")]
	}
	if f, ok := response.(func(*http.Request) any); ok {
		response = f(r)
	}
	switch x := response.(type) {
	case nil:
		if !ok && r.Method == http.MethodGet {
			fx.t.Errorf("no response defined for %s", path)
		}
		w.WriteHeader(http.StatusNoContent)
	case wire.Problem:
		w.WriteHeader(x.Status)
		json.NewEncoder(w).Encode(x)
	case []any:
		for _, item := range x {
			json.NewEncoder(w).Encode(item)
		}
	default:
		json.NewEncoder(w).Encode(x)
	}
}

// request gets a portal page, or posts form if it is not nil. It returns the response's status, body and headers.
func (fx *fixture) request(path string, form url.Values) (int, string, http.Header) {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	if form != nil {
		r = httptest.NewRequest(http.MethodPost, path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
	w := httptest.NewRecorder()
	fx.server.ServeHTTP(w, r)
	return w.Code, w.Body.String(), w.Header()
}

// hostile is untrusted text with markup and control characters, for use in subjects, names and replies.
const hostile = "<script>alert(1)</script>\"'\u202e\u0007<b>x"

// fillHostile recursively sets the strings in v to hostile and the other fields to nonzero values. Each slice gets
// one element.
func fillHostile(v reflect.Value, depth int) {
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
		fillHostile(v.Elem(), depth)
	case reflect.Slice:
		if depth < 6 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fillHostile(v.Index(0), depth+1)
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
		for _, field := range v.Fields() {
			fillHostile(field, depth+1)
		}
	}
}

func hostileValue[T any]() T {
	var out T
	fillHostile(reflect.ValueOf(&out).Elem(), 0)
	return out
}

func hostileLines[T any]() any { return []any{hostileValue[T]()} }

// defaultResponses returns API responses, filled with hostile text, for the requests that staff pages make.
func defaultResponses() map[string]any {
	domain, account, quarantined := hostileValue[wire.Domain](), hostileValue[wire.AccountInfo](), hostileValue[wire.Quarantined]()
	domain.Login, domain.Name, account.Login, quarantined.QueueID = "jansen", "jansen.example", "jansen", "00000000ABC00" // the API validates these names
	// a pushed domain has the most page content
	domain.Kind, account.Owner = "", ""
	mailbox := hostileValue[wire.UserMailbox]()
	mailbox.Removed = time.Time{}
	watch := hostileValue[wire.DNSStatus]()
	watch.Off = ""
	return map[string]any{
		"GET /history/stats": hostileValue[wire.FilterStats](), "GET /overview/traffic": wire.FlowSeries{}, "GET /overview/topics/*": hostileValue[wire.TopicReport](),

		"GET /accounts/*/removal":   hostileValue[wire.AccountRemoval](),
		"GET /accounts/*/mailboxes": hostileValue[wire.UserMailboxes](), "GET /accounts/*/mailboxes/anna": mailbox,

		"GET /accounts/*/inbox-links": hostileValue[wire.InboxLinkList](),

		"GET /customers": hostileValue[wire.Customers](), "GET /accounts/*": account, "GET /accounts/*/explain": hostileValue[wire.Explain](),
		"GET /access": hostileLines[wire.Port25Status](), "GET /access/summary": hostileValue[wire.Port25Summary](), "GET /accounts/*/access": hostileValue[wire.Port25Status](), "GET /accounts/*/access/cases/1": hostileValue[wire.Port25Case](),
		"GET /accounts/*/trail": hostileValue[wire.AuditPage](), "GET /relay/explain": hostileValue[wire.RelayExplain](), "GET /accounts/*/relay-servers": hostileLines[wire.RelayServer](),
		"GET /accounts/*/relay-requests": hostileLines[wire.RelayRequest](), "GET /relay/requests": hostileLines[wire.RelayRequest](),
		"GET /accounts/*/relay-limits": hostileValue[wire.RelayLimits](), "GET /usage": hostileLines[wire.Usage](), "GET /queues/*/*": hostileValue[wire.QueueSummary](), "GET /queues/quarantine/*": hostileValue[wire.QueueSummary](),
		"GET /accounts/*/filter": hostileValue[wire.EffectiveFilter](), "GET /accounts/*/passwords": hostileLines[wire.PasswordInfo](), "GET /sessions": hostileLines[wire.SessionInfo](), "GET /people": []any{wire.User{Name: hostile, Role: "partner"}},
		"GET /accounts/*/forwards": hostileLines[wire.Forward](), "GET /domains/*": domain, "GET /domains/*/check": hostileValue[wire.DomainCheck](), "GET /domains/*/recipients-summary": hostileValue[wire.Recipients](),
		"GET /domains/*/removal": hostileValue[wire.RemovedDomain](), "GET /removed-domains": hostileLines[wire.RemovedDomain](),
		"GET /domains/*/filter": hostileValue[wire.EffectiveFilter](), "GET /domains/*/recipients": hostileLines[wire.KnownRecipient](), "GET /domains/*/dkim": hostileValue[wire.DKIM](), "GET /domains/*/mirror": hostileValue[wire.Mirror](), "GET /domains/*/spf": hostileValue[wire.SPF](), "GET /history": hostileLines[wire.HistoryRow](),
		"GET /rules": []wire.Rule{hostileValue[wire.Rule]()}, "GET /rules/7": hostileValue[wire.Rule](), "POST /rules/trials": hostileValue[wire.RuleTestResult](),
		"GET /feeds": hostileValue[wire.Feed](), "GET /accounts/*/feed": hostileValue[wire.Feed](), "GET /accounts/*/events": hostileValue[wire.Events](), "GET /webhooks": hostileLines[wire.Webhook](), "GET /accounts/*/webhooks/1": hostileValue[wire.Webhook](),
		"GET /live": hostileValue[wire.Live](), "GET /trace": hostileLines[wire.TraceLine](),
		"GET /dns": watch, "GET /dns/domains": hostileLines[wire.DNSDomain](), "GET /domains/*/dns": hostileValue[wire.DNSDomain](),
		"GET /quarantine": []any{quarantined}, "GET /quarantine/*": []wire.Quarantined{quarantined}, "GET /lists": hostileLines[wire.ListEntry](), "GET /delivery/suspensions": []wire.Suspension{hostileValue[wire.Suspension]()},
		"GET /cluster": hostileValue[wire.Cluster](), "GET /cluster/tokens": []wire.ClusterToken{hostileValue[wire.ClusterToken]()}, "GET /relay/pool": hostileValue[wire.RelayPool](), "GET /relay/senders": hostileValue[wire.RelaySenders](), "GET /delivery/sources": hostileValue[wire.Sources](), "GET /delivery/announcements": []wire.Announcement{hostileValue[wire.Announcement]()}, "POST /delivery/announcements": hostileValue[wire.Announcement](), "GET /audit": hostileLines[wire.AuditRecord](), "GET /logins": hostileLines[wire.Presence](),
	}
}

var staffPaths = []string{"/sessions", "/sessions/trace?account=jansen", "/customers", "/customers?q=x", "/new-customer", "/customers/jansen", "/customers/jansen?live=1", "/customers/jansen/hold", "/customers/jansen/change", "/customers/jansen/filter", "/customers/jansen/filter?domain=jansen.example",
	"/customers/jansen/route", "/customers/jansen/trail", "/customers/jansen/access", "/customers/jansen/password/remove", "/customers/jansen/factor", "/customers/jansen/forwards", "/customers/jansen/forwards/remove?from=%3Cscript%3Ealert(1)",
	"/customers/jansen/domains/new", "/customers/jansen/domains/jansen.example", "/customers/jansen/domains/jansen.example/kind", "/customers/jansen/domains/jansen.example/routing", "/customers/jansen/domains/jansen.example/ages", "/customers/jansen/domains/jansen.example/remove", "/customers/jansen/relay", "/senders/requests", "/customers/jansen/relay/decide?decision=refuse&address=%3Cscript%3Ealert(1)", "/customers/jansen/relay/trust?status=unsafe&server=%3Cscript%3Ealert(1)", "/customers/jansen/remove",
	"/rules/new", "/rules/new?account=%3Cscript%3Ealert(1)", "/rules/7", "/rules/7/end",
	"/customers/jansen/mailboxes", "/customers/jansen/mailboxes/anna", "/customers/jansen/mailboxes/anna/remove",
	"/customers/jansen/inbox-links", "/customers/jansen/quota",
	"/webhooks", "/customers/jansen/events", "/customers/jansen/events/webhooks/1",
	"/warnings/tls", "/dns", "/dns?state=wrong", "/dns/send", "/dns/skip",
	"/port25", "/port25?all=1", "/port25/accept", "/customers/jansen/port25", "/customers/jansen/port25/cases/1", "/customers/jansen/port25/cases/1/close-line", "/customers/jansen/port25/reopen-line", "/customers/jansen/port25/decide?decision=grant&address=%3Cscript%3Ealert(1)", "/customers/jansen/port25/disconnect?session=%3Cscript%3Ealert(1)",
	"/senders", "/senders?since=1440", "/cluster/pool", "/cluster/sources", "/cluster/sources/announce?addresses=%3Cscript%3Ealert(1)&from=2027-01-15", "/cluster/sources/withdraw?address=%3Cscript%3Ealert(1)", "/complaint", "/history", "/history?from=%3Cscript%3Ealert(1)&account=jansen", "/quarantine", "/rules", "/rules?all=1", "/rules?account=jansen", "/rules/remove?whom=%3Cscript%3Ealert(1)", "/cluster", "/cluster/transfer", "/cluster/nodes/n2/remove", "/cluster/rotate", "/audit", "/audit?object=%3Cscript%3Ealert(1)"}

// Subjects, names, reasons and server replies are untrusted, and must be displayed as plain text.
func TestUntrustedTextIsEscapedOnStaffPages(t *testing.T) {
	fx := newFixture(t, defaultResponses())
	for _, path := range staffPaths {
		code, text, h := fx.request(path, nil)
		if code != http.StatusOK {
			t.Errorf("%s: %d %s", path, code, text[max(0, len(text)-900):])
		}
		for _, bad := range []string{"<script>alert", "<b>x", "\u202e", "\u0007", "ZgotmplZ"} {
			if bad == "\u202e" { // form fields echo their input unchanged
				text = attrValuePattern.ReplaceAllString(text, "")
			}
			if i := strings.Index(text, bad); i >= 0 {
				t.Errorf("%s has %q: %s", path, bad, text[max(0, i-200):min(len(text), i+60)])
			}
		}
		if strings.Contains(text, " style") || !strings.Contains(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: inline style, or no Content-Security-Policy", path)
		}
	}
}

// The customer's server is blocked for spam while inbound mail works. Neither the staff page nor the customer's
// page may report that there are no problems.
func TestOutboundProblemsAppearInTheOverview(t *testing.T) {
	const wantText, do = "One of your servers has sent mail that looked like spam.", "Look for a virus."
	responses := defaultResponses()
	responses["GET /accounts/*/explain"] = wire.Explain{Login: "jansen", Verdict: wire.OK, Says: "Your inbound mail is being delivered normally.", Checks: []wire.Check{{Name: "server", Verdict: wire.OK}}}
	responses["GET /relay/explain"] = wire.RelayExplain{Verdict: wire.Bad, Says: wantText, Checks: []wire.Check{{Name: "server", Verdict: wire.Bad, Found: "server jansen/x has been unsafe for 2 h", Says: wantText, Do: do}}}
	responses["GET /queues"] = []any{}
	fx := newFixture(t, responses)
	_, page, _ := fx.request("/customers/jansen", nil)
	for _, want := range []string{"Outbound mail: server jansen/x has been unsafe", wantText + " " + do} {
		if !strings.Contains(page, want) {
			t.Errorf("the help desk's page lacks %q", want)
		}
	}
	fx.role, fx.account = "customer", "jansen"
	code, page, _ := fx.request("/my/", nil)
	if code != http.StatusOK || strings.Contains(page, "No problems found") || strings.Contains(page, "delivered normally") || !strings.Contains(page, strings.TrimSuffix(wantText, ".")) {
		t.Errorf("status %d, page:\n%s", code, page)
	}
}

func TestOverviewsShowRoutesAndProgress(t *testing.T) {
	responses := defaultResponses()
	responses["GET /queues"] = []any{}
	responses["GET /accounts/*/explain"] = wire.Explain{Login: "jansen", Queue: &wire.QueueSummary{Messages: 2},
		Routes:   []wire.RouteStatus{{Route: "hosted.example", State: wire.RouteActive, Verdict: wire.Warn, LastReply: "450 <bob> later"}},
		Progress: &wire.DeliveryProgress{Sent: 3, Total: 5, Says: "3 of 5", Transfers: []wire.MessageTransfer{{Sent: 1, Size: 4}}}}
	fx := newFixture(t, responses)
	for _, path := range []string{"/customers/jansen", "/my/"} {
		_, page, _ := fx.request(path, nil)
		for _, want := range []string{"hosted.example", "450 &lt;bob&gt; later", "3 of 5"} {
			if !strings.Contains(page, want) {
				t.Errorf("%s lacks %q", path, want)
			}
		}
		fx.role, fx.account = "customer", "jansen"
	}
}

func TestEmptyStaffPagesSayWhatToDo(t *testing.T) {
	fx := newFixture(t, map[string]any{"GET /customers": wire.Customers{}, "GET /logins": []any{}, "GET /history": []any{}, "GET /quarantine": []any{}, "GET /lists": []any{}, "GET /rules": []any{}, "GET /delivery/suspensions": []wire.Suspension{},
		"GET /cluster": wire.Problem{Status: 409, Kind: "conflict", Detail: "this server takes no part in a cluster"}, "GET /audit": []any{}, "GET /relay/pool": wire.RelayPool{}, "GET /relay/senders": wire.RelaySenders{}, "GET /delivery/sources": wire.Sources{}, "GET /delivery/announcements": []any{}})
	for path, wantText := range map[string]string{"/customers": "Add your first customer", "/customers?q=piet": "add a customer", "/history": "entire history", "/quarantine": "The quarantine is empty", "/rules": "No entries. Mail is filtered normally",
		"/cluster": "then join two more", "/audit": "No entries yet", "/cluster/pool": "relay.pool", "/senders": "No mail was sent in this period", "/cluster/sources": "No announcements"} {
		if code, text, _ := fx.request(path, nil); code != http.StatusOK || !strings.Contains(text, wantText) {
			t.Errorf("%s does not say %q: %d %s", path, wantText, code, text)
		}
	}
}

// An invalid form is shown again with its input, and a change that requires a reason is not made without one.
func TestStaffForms(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/*"] = wire.AccountInfo{Login: "jansen", Locale: "nl", Domains: []wire.Domain{{Name: "jansen.example", Login: "jansen"}}}
	responses["POST /accounts"] = wire.Problem{Status: 409, Kind: "exists", Code: "exists", Field: "addresses", Detail: "address 192.0.2.10 belongs to account bakker"}
	responses["PUT /accounts/jansen/route"] = wire.RouteTestResult{Route: "192.0.2.7:25", Verdict: wire.Bad, Checks: []wire.Check{{Name: "server", Verdict: wire.Bad, Found: "nothing listens", Advice: "start it"}}}
	responses["PATCH /domains/jansen.example/ages"] = wire.DomainLifetimes{MaxAge: "2d", Returns: 3}
	responses["PUT /accounts/jansen/password"] = wire.NewPassword{Account: "jansen", Name: "jansen", Secret: "made-up-secret"}
	fx := newFixture(t, responses)
	for _, c := range []struct {
		path, form  string
		code        int
		wantText    string
		wantRequest string // expected API request
	}{
		{"/new-customer", "login=jansen&address=192.0.2.10&contact=k%40x.example", 422, `value="k@x.example"`, `POST /accounts {"login":"jansen","addresses":["192.0.2.10"],"contact":"k@x.example"}`},
		{"/new-customer", "login=jansen&quota=lots", 422, "quota", ""},
		{"/customers/jansen/hold", "", 422, "enter a reason", ""},
		{"/customers/jansen/hold", "reason=he+moves", 303, "", `POST /queues/account/jansen/hold {"reason":"he moves"}`},
		{"/customers/jansen/route", "route=192.0.2.7&do=take", 422, "Save anyway", `PUT /accounts/jansen/route {"route":"192.0.2.7"}`},
		{"/customers/jansen/route", "route=192.0.2.7&do=try", 200, "nothing listens", `PUT /accounts/jansen/route {"route":"192.0.2.7","dry_run":true}`},
		{"/customers/jansen/password", "", 200, "made-up-secret", `PUT /accounts/jansen/password {}`},
		{"/rules/add", "whom=spam.example&list=block", 422, `value="spam.example"`, ""},
		{"/rules/suspend", "scope=all", 422, "enter a reason", ""},
		{"/customers/jansen/domains/jansen.example/ages", "max_age=2d&returns=2", 200, `name="returns" value="3"`, `PATCH /domains/jansen.example/ages {"delay_after":"","max_age":"2d","returns":2,"dry_run":true}`},
		{"/sessions/trace", "account=jansen&for=5s", 200, "Sessions: 1", ""},
		{"/rules/suspend", "kind=all&reason=fire", 200, "servers and remote domains stops on all nodes", ""},
		{"/rules/suspend", "scope=all&reason=fire&sure=yes", 303, "", `POST /delivery/suspensions {"scope":"all","reason":"fire"}`},
		{"/rules/suspend", "kind=account&scope=jansen&reason=fire", 303, "", `POST /delivery/suspensions {"scope":"account/jansen","reason":"fire"}`},
		{"/cluster/nodes/n2/remove", "", 422, "enter a reason", ""},
		{"/cluster/sources/announce", "addresses=192.0.2.9%2C+2001%3Adb8%3A%3A9&from=2027-01-15&reason=a+new+line", 303, "", `POST /delivery/announcements {"addresses":["192.0.2.9","2001:db8::9"],"from":"2027-01-15","reason":"a new line"}`},
		{"/cluster/sources/withdraw", "address=here", 422, "invalid IP address", ""},
	} {
		fx.mutations = nil
		form, _ := url.ParseQuery(c.form)
		code, text, h := fx.request(c.path, form)
		if code != c.code || !strings.Contains(text, c.wantText) || strings.Join(fx.mutations, "\n") != c.wantRequest {
			t.Errorf("%s with %s: %d, asked %q\n%s", c.path, c.form, code, fx.mutations, text[min(len(text), 2000):])
		}
		if strings.Contains(h.Get("Location")+h.Get("Set-Cookie"), "secret") {
			t.Errorf("%s: the redirect or a cookie contains the secret: %v", c.path, h)
		}
	}
	responses["POST /accounts"] = wire.Problem{Status: 422, Kind: "invalid", Code: "invalid", Field: "contact", Detail: `contact: address "piet" has no @`}
	if _, text, _ := fx.request("/new-customer", url.Values{"login": {"piet"}, "contact": {"piet"}}); !strings.Contains(text, `<span class="error" id="contact-hint">`) {
		t.Error("the error is not shown at the contact field:", text)
	}
	fx.role = "helpdesk"
	fx.mutations = nil
	if _, text, _ := fx.request("/customers/jansen/access", nil); !strings.Contains(text, "An operator can reset the password") {
		t.Error("the page does not explain how to reset the password:", text)
	}
	for _, path := range []string{"/customers/jansen/hold", "/customers/jansen/password", "/rules/add", "/cluster/rotate", "/cluster/sources/announce"} {
		if code, text, _ := fx.request(path, url.Values{"reason": {"x"}}); code != http.StatusForbidden || !strings.Contains(text, "ask an operator to make this change") {
			t.Errorf("help desk POST %s: status %d, want 403 with advice", path, code)
		}
	}
	if len(fx.mutations) > 0 {
		t.Errorf("the help desk has changed %q", fx.mutations)
	}
	if _, text, _ := fx.request("/customers/jansen", nil); strings.Contains(text, "Edit…") {
		t.Error("the help desk sees operator buttons")
	}
}

// A partner sees which customer's account they are managing, as well as their own username.
func TestAPartnerSeesTheManagedAccount(t *testing.T) {
	responses := defaultResponses()
	responses["GET /domains"] = []any{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "partner", "jansen"
	_, text, _ := fx.request("/as/jansen/senders", nil)
	if !strings.Contains(text, "You are managing jansen") || !strings.Contains(text, `<a href="/me">marloes</a>`) {
		t.Error(text)
	}
}

// Customers copy the source IPs on this page into their firewalls, so announced addresses must appear with their
// start date.
func TestAnnouncedSourceIPShowsStartDate(t *testing.T) {
	responses := defaultResponses()
	responses["GET /relay/explain"], responses["GET /accounts/*/relay-limits"] = wire.RelayExplain{}, wire.RelayLimits{}
	responses["GET /delivery/sources"] = wire.Sources{Addresses: []string{"192.0.2.1"}, Ahead: []wire.AnnouncedSource{{Address: "192.0.2.9", From: "2027-01-15"}, {Address: hostile, From: hostile}}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	code, text, _ := fx.request("/my/sending", nil)
	if code != http.StatusOK || !strings.Contains(text, `<code class="copy">192.0.2.9</code> starting 15 January 2027`) || strings.Contains(text, "<script>alert") || strings.Contains(attrValuePattern.ReplaceAllString(text, ""), "\u202e") {
		t.Errorf("%d %s", code, text)
	}
}

// Snippets are labeled from the catalog, or with the API's name if the catalog has no entry.
func TestACustomerSeesServerSetupAdvice(t *testing.T) {
	responses := defaultResponses()
	adv := wire.SetupGuide{Account: "jansen", Sections: []wire.SetupSection{{Title: "Ask for your mail"}}}
	for _, program := range []string{"postfix", "fetchmail, which asks by ETRN", "microsoft365, later", hostile} {
		adv.Sections[0].Snippets = append(adv.Sections[0].Snippets, wire.Snippet{For: program, Text: "x"})
	}
	responses["GET /accounts/*/advice"] = adv
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	code, text, _ := fx.request("/my/setup", nil)
	if code != http.StatusOK || strings.Contains(text, "<script>alert") {
		t.Errorf("%d %s", code, text)
	}
	for _, want := range []string{">Postfix<", ">fetchmail (ETRN)<", ">Microsoft 365 (after two days)<"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in %s", want, text)
		}
	}
}

// An action on all matching messages applies only to those counted in the preview, because the user has not seen
// later arrivals.
func TestMailQuarantinedAfterThePreviewIsLeftAlone(t *testing.T) {
	responses := defaultResponses()
	responses["POST /quarantine/actions"] = []any{wire.Progress{Seen: 3, Done: 3, Final: true}}
	fx := newFixture(t, responses)
	_, text, _ := fx.request("/quarantine/act?do=remove&all=yes&sender=x", nil)
	_, rest, ok := strings.Cut(text, `name="at" value="`)
	at, _, _ := strings.Cut(rest, `"`)
	if _, err := time.Parse(time.RFC3339Nano, at); !ok || err != nil {
		t.Fatalf("the page lacks the time of the preview: %v %s", err, text)
	}
	fx.mutations = nil
	fx.request("/quarantine/act", url.Values{"do": {"remove"}, "all": {"yes"}, "sender": {"x"}, "at": {at}, "reason": {"spam"}})
	if got := strings.Join(fx.mutations, "\n"); !strings.Contains(got, `"at":"`+at+`"`) {
		t.Errorf("the request lacks the time of the preview: %s", got)
	}
}

// A quarantine user's release must not request training, which affects the whole account and which the API would
// deny.
func TestAReaderReleasesMailWithoutTraining(t *testing.T) {
	fx := newFixture(t, map[string]any{"POST /quarantine/actions": []any{wire.Progress{Seen: 1, Done: 1, Final: true}}})
	fx.account = "jansen"
	for role, learns := range map[string]bool{"customer": true, "reader": false} {
		fx.role, fx.mutations = role, nil
		fx.request("/my/quarantine", url.Values{"free": {"00000000ABC00"}})
		if got := strings.Join(fx.mutations, "\n"); !strings.Contains(got, `"action":"release"`) || strings.Contains(got, `"learn":true`) != learns {
			t.Errorf("a %s says %s", role, got)
		}
	}
}

// endlessUpload is a multipart form body with a practically endless file.
type endlessUpload struct{ read int }

func (e *endlessUpload) Read(p []byte) (int, error) {
	head := "--x\r\nContent-Disposition: form-data; name=\"login\"; filename=\"a\"\r\n\r\n"
	n := 0
	if e.read < len(head) {
		n = copy(p, head[e.read:])
	}
	for i := n; i < len(p); i++ {
		p[i] = 'a'
	}
	if e.read += len(p); e.read > 1<<28 {
		return 0, io.ErrUnexpectedEOF // do not fill the disk if the limit is missing
	}
	return len(p), nil
}

func TestFormSizeIsLimited(t *testing.T) {
	fx := newFixture(t, map[string]any{})
	for path, limit := range map[string]int{"/login": web.MaxPublicFormBytes, "/link": web.MaxPublicFormBytes, "/my/filter": web.MaxFormBytes} {
		var e endlessUpload
		r := httptest.NewRequest(http.MethodPost, path, &e)
		r.Header.Set("Content-Type", "multipart/form-data; boundary=x")
		r.AddCookie(&http.Cookie{Name: web.SessionCookie, Value: "session_x"})
		fx.role, fx.account, fx.responses = "customer", "jansen", defaultResponses()
		fx.server.ServeHTTP(httptest.NewRecorder(), r)
		if e.read > limit+1<<20 {
			t.Errorf("%s takes %d MiB", path, e.read>>20)
		}
	}
}

// A deferred server will retry. A user who saw "rejected" would misinform the sender.
func TestDeferredMailIsNotShownAsRejected(t *testing.T) {
	deferred := wire.HistoryRow{ID: "000000000S002-1", Time: time.Unix(1, 0), Account: "jansen", Sender: "anna@shop.example", Recipients: []string{"info@jansen.example"},
		Verdict: "defer", State: "refused", Reply: "451 4.7.1 not now"}
	hit := wire.Hit{Kind: wire.HitMessage, Name: deferred.ID, State: deferred.State, Verdict: deferred.Verdict}
	responses := defaultResponses()
	responses["GET /history"], responses["GET /history/"+deferred.ID] = []any{deferred}, wire.History{Rows: []wire.HistoryRow{deferred}}
	responses["GET /messages/*"], responses["GET /find"] = wire.Problem{Status: 404, Kind: "not-found"}, wire.SearchResults{Query: "x", Hits: []wire.Hit{hit, hit}}
	fx := newFixture(t, responses)
	for path, wantText := range map[string]string{"/history": "deferred, sender will retry", "/find?q=x": "deferred, sender will retry", "/messages/" + deferred.ID: "<b>Deferred</b>",
		"/as/jansen/history": ">Deferred<", "/as/jansen/history/" + deferred.ID: "retries automatically"} {
		code, text, _ := fx.request(path, nil)
		_, text, _ = strings.Cut(text, "<main")
		got := regexp.MustCompile(`<option[^>]*>[^<]*`).ReplaceAllString(text, "")
		if code != http.StatusOK || !strings.Contains(got, wantText) || regexp.MustCompile(`(?i)(>|was )(rejected|refused)`).MatchString(got) {
			t.Errorf("%s does not say %q, or says refused: %d %s", path, wantText, code, got)
		}
	}
}

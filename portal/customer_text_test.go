package portal

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/sender"
	"bsmtpd/mail"
)

// A message that forges the customer's own domain is quarantined, released, held and released again. The customer
// sees every step, but no names of staff or tokens.
func TestACustomerSeesTheFullHistoryOfAForgedMessage(t *testing.T) {
	at := func(n int64) time.Time { return time.Unix(n, 0) }
	row := wire.HistoryRow{ID: "000000000S002", Time: at(1), Account: "jansen", Sender: "boss@jansen.example", Recipients: []string{"info@jansen.example"}, Verdict: "quarantine", Score: 0.2,
		Reason: "it names jansen.example as its author, and was sent by somebody else", Cause: "own-domain", State: "delivered",
		Events: []wire.HistoryEvent{{Time: at(2), What: "released", By: "root@admin.sock"}, {Time: at(5), What: "delivered", By: "mail.jansen.example"}},
		Holds:  []wire.HistoryEvent{{Time: at(3), What: "held", By: "token:desk", Words: "one moment"}, {Time: at(4), What: "let-go", By: "account/jansen"}}}
	quarantined := wire.Quarantined{QueueID: row.ID, Account: "jansen", Sender: row.Sender, Recipients: row.Recipients, Score: 0.2, Reason: row.Reason, Cause: row.Cause}
	responses := defaultResponses()
	responses["GET /history/"+row.ID], responses["GET /quarantine"], responses["GET /quarantine/"+row.ID] = wire.History{Rows: []wire.HistoryRow{row}}, []any{quarantined}, []wire.Quarantined{quarantined}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for path, wantText := range map[string][]string{
		"/my/history/" + row.ID: {"<b>Quarantined</b>", "Released from quarantine", "your provider", "Placed on hold", "one moment", "Released from hold", ">you<", "Delivered to your mail server",
			"mail.jansen.example", "claims to be from your domain"},
		"/my/quarantine":           {">Forged sender<", "claims to be from your domain"},
		"/my/quarantine/" + row.ID: {">Forged sender<", "claims to be from your domain"},
	} {
		code, text, _ := fx.request(path, nil)
		if code != http.StatusOK {
			t.Fatalf("%s: %d %s", path, code, text)
		}
		for at := 0; len(wantText) > 0; wantText = wantText[1:] { // the texts must appear in order
			i := strings.Index(text[at:], wantText[0])
			if i < 0 {
				t.Errorf("%s: %q is missing or out of order", path, wantText[0])
				break
			}
			at += i
		}
		for _, unwanted := range []string{"admin.sock", "token:", "0.2 points", "Suspected spam"} {
			if strings.Contains(text, unwanted) {
				t.Errorf("%s says %q", path, unwanted)
			}
		}
	}
}

func TestACalloutRefusalIsShownOnce(t *testing.T) {
	const refusal = "info@jansen.example: 554 5.7.1 refused; ask the help desk"
	for _, other := range []string{"", "listed on bl.example"} {
		row := wire.HistoryRow{ID: "000000000S002", Account: "jansen", Verdict: "accept", State: "delivered"}
		row.Reason, row.Callout = policy.WithCalloutRefusal(other, "info@jansen.example", "554 5.7.1 refused; ask the help desk")
		responses := defaultResponses()
		responses["GET /history/"+row.ID] = wire.History{Rows: []wire.HistoryRow{row}}
		fx := newFixture(t, responses)
		fx.role, fx.account = "customer", "jansen"
		_, text, _ := fx.request("/my/history/"+row.ID, nil)
		if strings.Count(text, refusal) != 1 || strings.Contains(text, "callout refused") || !strings.Contains(text, other) {
			t.Errorf("with the reason %q, the page is:\n%s", row.Reason, text)
		}
	}
}

// A customer who enters their server's private LAN address sees why it cannot be used and what to enter instead.
func TestBlockedRouteShowsAdvice(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/jansen/offers"], responses["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.AuditPage{}
	responses["PUT /accounts/jansen/route"] = wire.RouteTestResult{Route: "192.168.1.5:25", Verdict: wire.Bad, Checks: []wire.Check{{Name: "address", Verdict: wire.Bad, Found: "is an address within", Advice: "Give the address that"}}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	code, text, _ := fx.request("/my/route", url.Values{"route": {"192.168.1.5"}})
	if code != http.StatusUnprocessableEntity || !strings.Contains(text, "is an address within") || !strings.Contains(text, "Give the address that") {
		t.Errorf("%d %s", code, text)
	}
}

func TestACustomerIsWarnedOfARouteThatEveryDomainOverrides(t *testing.T) {
	const found = "jansen.example has its own route"
	responses := defaultResponses()
	responses["PUT /accounts/jansen/route"] = wire.RouteTestResult{Route: "192.0.2.7:25", Taken: true,
		Checks: []wire.Check{{Name: "override", Verdict: wire.Warn, Found: found}}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	_, _, header := fx.request("/my/route", url.Values{"route": {"192.0.2.7"}})
	cookie, err := http.ParseSetCookie(header.Get("Set-Cookie"))
	if err != nil {
		t.Fatal(err)
	}
	note, err := base64.RawURLEncoding.DecodeString(cookie.Value)
	if err != nil || !strings.Contains(string(note), found) || strings.Contains(string(note), "now delivered") {
		t.Errorf("the note is %q (%v), want a warning that %s", note, err, found)
	}
}

// A customer who enters an undeliverable contact address gets a translated explanation of the problem.
func TestAnUndeliverableContactShowsWhatToEnter(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/jansen/offers"], responses["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.AuditPage{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for reason, wantText := range map[mail.Code]string{
		mail.CodeDomainWithoutDot: "The domain is incomplete. Enter the full address, such as jan@jansen.example.",
		mail.CodeDomainNotInDNS:   "The domain jansen does not exist",
		"invalid":                 "Enter a valid email address",
	} {
		responses["PUT /accounts/jansen/contact"] = wire.Problem{Status: http.StatusUnprocessableEntity, Kind: "invalid", Code: reason, Detail: wire.NoDot}
		code, text, _ := fx.request("/my/settings", url.Values{"contact": {"jan@jansen"}})
		if code != http.StatusUnprocessableEntity || !strings.Contains(text, wantText) || !strings.Contains(text, `value="jan@jansen"`) {
			t.Errorf("%s: %d %s", reason, code, text)
		}
	}
}

// The bounce warning links to the message, or to the list if several have bounced.
func TestOverviewLinksToTheBouncedMessage(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/jansen/explain"] = wire.Explain{Checks: []wire.Check{{Name: "returned", Verdict: wire.Warn, Says: "One message has gone back to its sender."}}}
	responses["GET /queues"] = []any{}
	responses["GET /messages"] = []any{wire.QueueRow{QueueID: "000000000S002"}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, `href="/my/history/000000000S002"`) {
		t.Error(text)
	}
	responses["GET /messages"] = []any{wire.QueueRow{QueueID: "000000000S002"}, wire.QueueRow{QueueID: "000000000S003"}}
	if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, `href="/my/history?way=received&amp;state=returned"`) {
		t.Error(text)
	}
}

// A partner sees the same findings as the customer, but with the customer's name instead of "you".
func TestAPartnersListNamesTheCustomer(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts"] = []any{wire.Account{Login: "jansen"}}
	fx := newFixture(t, responses)
	fx.role = "partner"
	for check, wantText := range map[string]string{"presence": "jansen is offline.", "quota": "Storage for jansen is full", "whatever": "Account jansen needs attention"} {
		responses["GET /accounts/jansen/explain"] = wire.Explain{Queue: &wire.QueueSummary{Messages: 2}, Checks: []wire.Check{{Name: check, Verdict: wire.Warn, Says: "You have been offline for 3 hours."}}}
		if _, text, _ := fx.request("/partner", nil); !strings.Contains(text, wantText) || strings.Contains(text, "You have") {
			t.Errorf("%s: %s", check, text)
		}
	}
}

// The storage heading must not contradict the quota warning on the same page.
func TestStorageHeadingMatchesQuotaUsage(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/*/explain"], responses["GET /queues"] = wire.Explain{Login: "jansen", Verdict: wire.OK}, []any{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for used, want := range map[int64]string{10: ">Storage<", 79: ">Storage<", 80: "Storage almost full", 100: "Storage full"} {
		responses["GET /accounts/*"] = wire.AccountInfo{Login: "jansen", UsedBytes: used, QuotaBytes: 100}
		if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, want) {
			t.Errorf("%d %%: %q is not there", used, want)
		}
	}
}

func TestMailboxOnlyAccountGetsNoDomainPrompt(t *testing.T) {
	const wantText = "Mail for jansen@provider.example comes into your mailbox."
	responses := defaultResponses()
	responses["GET /accounts/jansen/explain"], responses["GET /queues"] = wire.Explain{Checks: []wire.Check{{Name: "domains", Verdict: wire.OK, Says: wantText}}}, []any{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, wantText) || strings.Contains(text, "You have no domains yet") {
		t.Error(text)
	}
}

func TestSignalsAreListedWithTheirPoints(t *testing.T) {
	signals := []wire.Signal{{Name: policy.ContentSignal, Detail: "words: '<b>pills'", Points: 6.5}, {Name: "other scanner", Points: 1}}
	for _, name := range sender.Names() {
		signals = append(signals, wire.Signal{Name: name, Points: -0.5})
	}
	const id = "000000000S002"
	responses := defaultResponses()
	responses["GET /history/"+id] = wire.History{Rows: []wire.HistoryRow{{ID: id, Account: "jansen", Verdict: "tag", State: "delivered", Signals: signals}}}
	responses["GET /quarantine/"+id] = []wire.Quarantined{{QueueID: id, Account: "jansen", Signals: signals}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for _, path := range []string{"/my/history/" + id, "/my/quarantine/" + id} {
		_, text, _ := fx.request(path, nil)
		for _, want := range []string{"Content of the message", "&lt;b&gt;pills", "+6.5", "-0.5", "other scanner", "You have written to this sender"} {
			if !strings.Contains(text, want) {
				t.Errorf("%s does not say %q:\n%s", path, want, text)
			}
		}
		for _, name := range sender.Names() {
			if strings.Contains(text, ">"+name+"<") {
				t.Errorf("the signal %q has no translation", name)
			}
		}
	}
}

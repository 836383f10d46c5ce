package portal

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func TestInboxLinksAreOfferedOnlyToOwnersWithAPushedDomain(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/jansen/offers"], responses["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.AuditPage{}
	fx := newFixture(t, responses)
	fx.account = "jansen"
	t.Cleanup(func() { fx.server.SetConfig(Config{}) })
	for _, c := range []struct {
		role, base, domainKind, url string
		offered                     bool
		status                      int
	}{
		{"customer", "/my", "", "https://mail.example", true, http.StatusOK},
		{"customer", "/my", "", "", false, http.StatusOK},
		{"customer", "/my", "box", "https://mail.example", false, http.StatusOK},
		{"partner", "/as/jansen", "", "https://mail.example", false, http.StatusForbidden},
		{"operator", "/as/jansen", "", "https://mail.example", false, http.StatusForbidden},
	} {
		fx.server.SetConfig(Config{URL: c.url})
		fx.role = c.role
		responses["GET /accounts/*"] = wire.AccountInfo{Domains: []wire.Domain{{Name: "jansen.example", Kind: c.domainKind}}}
		_, settings, _ := fx.request(c.base+"/settings", nil)
		status, page, _ := fx.request(c.base+"/inbox-links", nil)
		linked, hasForm := strings.Contains(settings, "/inbox-links"), strings.Contains(page, "Create link")
		if linked != c.offered || hasForm != c.offered || status != c.status {
			t.Errorf("%+v: linked %v, form %v, status %d", c, linked, hasForm, status)
		}
	}
}

func TestResultsOfCreatingInboxLinksAreExplained(t *testing.T) {
	const staff, own = "/customers/jansen/inbox-links", "/my/inbox-links"
	conflict := func(code mail.Code) wire.Problem {
		return wire.Problem{Status: http.StatusConflict, Kind: "conflict", Code: code, Detail: "portal.url is empty"}
	}
	created := hostileValue[wire.InboxLinksCreated]()
	responses := defaultResponses()
	fx := newFixture(t, responses)
	fx.account = "jansen"
	for _, c := range []struct {
		path     string
		response any
		want     string
	}{
		{own, created, "3 more addresses have waiting mail, but no link"},
		{own, conflict("conflict"), "Your provider has not set up links"},
		{own, conflict(mail.CodeUpgradeIncomplete), "has finished an upgrade"},
		{own, conflict(mail.CodeTooManyInboxLinks), "Revoke the links that you no longer need"},
		{staff, conflict("conflict"), "portal.url is empty"},
		{staff, created, "A notice to the customer is queued for &lt;script"},
		{staff, wire.InboxLinksCreated{Links: created.Links}, "could not be notified"},
	} {
		fx.role = map[string]string{own: "customer", staff: "operator"}[c.path]
		responses["POST /accounts/jansen/inbox-links"] = c.response
		for _, field := range []string{"waiting", "address"} {
			_, page, _ := fx.request(c.path, url.Values{field: {"x"}, "days": {"3"}})
			if !strings.Contains(page, c.want) || strings.Contains(page, "<b>x") || strings.Contains(page, "ZgotmplZ") {
				t.Errorf("%s lacks %q, or has unescaped text: %s", c.path, c.want, page)
			}
		}
	}
}

func TestCreatingInboxLinksAsksForARecentLogin(t *testing.T) {
	stale := wire.Problem{Status: http.StatusForbidden, Kind: "denied", Code: mail.CodeLoginNotRecent, Detail: "log in again"}
	fx := newFixture(t, map[string]any{"POST /accounts/jansen/inbox-links": stale})
	fx.role, fx.account = "customer", "jansen"
	_, _, header := fx.request("/my/inbox-links", url.Values{"waiting": {"yes"}, "days": {"3"}})
	if got := header.Get("Location"); got != "/login?again=1" {
		t.Errorf("the browser is sent to %q", got)
	}
}

func TestAnInboxSavesNoDraftOfAMessageOverItsLimit(t *testing.T) {
	const base = " /accounts/jansen/mail"
	limited := wire.Problem{Status: http.StatusTooManyRequests, Kind: "limit", Code: mail.CodeInboxSendLimit, Detail: "too many"}
	fx := newFixture(t, map[string]any{"GET" + base: wire.Mailbox{}, "POST" + base + "/send": limited})
	fx.role, fx.account = wire.RoleInbox, "jansen"
	_, page, _ := fx.request("/my/mail/write", url.Values{"text": {"Dear all"}})
	for _, want := range []string{"at most 100 recipients in 24 hours", "it is not saved", "Dear all"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q: %s", want, page)
		}
	}
	if len(fx.mutations) != 1 {
		t.Errorf("the requests are %q, want only the attempt to send", fx.mutations)
	}
}

func TestTheLoggedPathOmitsAnInboxCode(t *testing.T) {
	if got := web.LogPath(httptest.NewRequest(http.MethodGet, "/inbox/7k3m-x9qd", nil)); got != "/inbox/CODE" {
		t.Errorf("the logged path is %s", got)
	}
}

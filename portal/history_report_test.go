package portal

import (
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestHistoryOffersOnlyThePossibleReports(t *testing.T) {
	const id = "000000000S002"
	page := func(report string, possible ...string) string {
		row := wire.HistoryRow{ID: id, Account: "jansen", Verdict: "accept", State: "delivered", Report: report, CanReport: possible}
		responses := defaultResponses()
		responses["GET /history/"+id] = wire.History{Rows: []wire.HistoryRow{row}}
		fx := newFixture(t, responses)
		fx.role, fx.account = "customer", "jansen"
		_, text, _ := fx.request("/my/history/"+id, nil)
		return text
	}
	text := page(wire.Ham, wire.Spam, wire.NoReport)
	for _, want := range []string{"Reported as not spam.", `value="spam">Spam<`, `value="none">Undo report<`, "Only a fingerprint is shared"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not there\n%s", want, text)
		}
	}
	if strings.Contains(text, `value="ham"`) || strings.Contains(page(""), "/report") {
		t.Error("the page offers a report that the API does not")
	}
}

func TestReportReturnsToTheMessage(t *testing.T) {
	const path = "/history/000000000S002"
	alreadyWithdrawn := wire.Problem{Status: 404, Kind: "not-found", Code: mail.CodeNoSuchReport, Detail: "no report"}
	for label, response := range map[string]any{wire.Spam: wire.SpamReportResult{As: wire.Spam}, wire.NoReport: alreadyWithdrawn} {
		responses := defaultResponses()
		responses["PUT "+path+"/report"] = response
		fx := newFixture(t, responses)
		fx.role, fx.account = "customer", "jansen"
		code, text, header := fx.request("/my"+path+"/report", url.Values{"as": {label}})
		if header.Get("Location") != "/my"+path {
			t.Errorf("%s: %d %v: %s", label, code, header, text)
		}
	}
}

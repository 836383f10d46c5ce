package portal

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

// A customer with an open relay sees what is blocked and why, and must confirm that they have emptied their
// server's queue before a retest.
func TestACustomerWithAnOpenRelayIsLedToTheTest(t *testing.T) {
	lines := []wire.RelayTestLine{{Text: "RCPT TO:<x@test.example>", Ours: true}, {Text: "250 <script>alert(1)", Wrong: true}}
	open := wire.Port25Case{Number: 1, Address: "192.0.2.10", Relays: true, Blocks: []string{"port", "relay"}, Turn: "customer", Due: time.Unix(1e9, 0),
		Notes: []wire.Port25Note{{Kind: "finding", Dialogue: lines}, {Kind: "complaint", Text: "Subject: <b>x\r\nTo: \u202ey"}}}
	responses := defaultResponses()
	responses["GET /accounts/*/access"] = wire.Port25Status{Account: "jansen", Cases: []wire.Port25Case{open}, Servers: []wire.Port25Server{{Address: "192.0.2.10", Test: &wire.RelayTest{State: "open", Dialogue: lines}}}}
	responses["GET /accounts/*/access/cases/1"] = open
	responses["POST /accounts/jansen/access/requests"] = wire.Problem{Status: http.StatusUnprocessableEntity, Kind: "limit", Detail: "account jansen has 2 addresses"}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for path, wantText := range map[string][]string{
		"/my/port25":         {"Abuse case 1: 192.0.2.10", "stays queued on the sending server", `name="emptied" value="yes" required`, "Retest and unblock"},
		"/my/port25/cases/1": {"<mark>!!! ← 250 &lt;script&gt;alert(1)</mark>", "Subject: &lt;b&gt;x \nTo: y"},
	} {
		code, text, _ := fx.request(path, nil)
		for _, want := range wantText {
			if code != http.StatusOK || !strings.Contains(text, want) {
				t.Errorf("%s: %d, and no %q", path, code, want)
			}
		}
	}
	fx.request("/my/port25/test", url.Values{"address": {"192.0.2.10"}, "emptied": {"yes"}})
	if !slices.Contains(fx.mutations, `POST /accounts/jansen/access/tests {"address":"192.0.2.10","queue_emptied":true}`) {
		t.Errorf("the button sent %q", fx.mutations)
	}
	for _, path := range []string{"/my/port25/request", "/my/port25/cases/1"} {
		if _, text, _ := fx.request(path, url.Values{"why": {" "}, "text": {" "}}); !strings.Contains(text, "Enter a short explanation") {
			t.Errorf("%s accepts a blank explanation", path)
		}
	}
	if code, text, _ := fx.request("/my/port25/request", url.Values{"why": {"my rack"}}); code != http.StatusUnprocessableEntity || !strings.Contains(text, "You have reached the limit for exceptions") || !strings.Contains(text, "my rack") {
		t.Errorf("request over the limit: %d %s", code, text)
	}
}

func TestCustomerAnswersAQuestionAboutARequest(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/*/access"] = wire.Port25Status{Account: "jansen", Exceptions: []wire.Port25Exception{
		{Address: "192.0.2.10", State: "asked", NeedsInformation: true, Questions: []wire.Port25Question{{Text: "Which server?", Answer: "The <i>new one"}, {Text: "Who <b>runs it?"}}}}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	_, text, _ := fx.request("/my/port25", nil)
	for _, want := range []string{"More information needed", "The &lt;i&gt;new one", "Who &lt;b&gt;runs it?", `action="/my/port25/answer"`} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
	fx.request("/my/port25/answer", url.Values{"address": {"192.0.2.10"}, "answer": {"We do."}})
	if !slices.Contains(fx.mutations, `POST /accounts/jansen/access/answers {"address":"192.0.2.10","text":"We do."}`) {
		t.Errorf("requests: %q", fx.mutations)
	}
}

func TestOperatorClosesAndReopensALine(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/*/access/cases/1"] = wire.Port25Case{Number: 1, Listed: true, CanCloseLine: true, Notes: []wire.Port25Note{{Kind: "listing", Lists: []string{"relays.example"}}}}
	responses["GET /accounts/*/access/cases/2"] = wire.Port25Case{Number: 2, Blocks: []string{"line"}, LineClosure: &wire.Port25Closure{By: "access", Reason: "<b>late"}}
	fx := newFixture(t, responses)
	const base = "/customers/jansen/port25"
	for path, wants := range map[string][]string{
		"/cases/1": {"Listed as an open relay", "relays.example", base + "/cases/1/close-line"},
		"/cases/2": {"&lt;b&gt;late", base + "/reopen-line"},
	} {
		_, text, _ := fx.request(base+path, nil)
		for _, want := range wants {
			if !strings.Contains(text, want) {
				t.Errorf("%s has no %q", path, want)
			}
		}
	}
	for _, path := range []string{"/cases/1/close-line", "/reopen-line"} {
		if fx.request(base+path, url.Values{"reason": {"so"}}); !slices.Contains(fx.mutations, "POST /accounts/jansen/access"+path+` {"reason":"so"}`) {
			t.Errorf("%s: requests: %q", path, fx.mutations)
		}
	}
}

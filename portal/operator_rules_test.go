package portal

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestRuleIsAddedOnlyIfItMatchesItsDryRun(t *testing.T) {
	responses := defaultResponses()
	responses["POST /rules"] = wire.Rule{ID: 7}
	fx := newFixture(t, responses)
	form := url.Values{"action": {"hold"}, "sender": {"evil.example"}, "reason": {"invoices"}, "do": {"add"}}
	code, text, _ := fx.request("/rules/new", form)
	tried := regexp.MustCompile(`name="tried" value="(\w+)"`).FindStringSubmatch(text)
	if code != http.StatusOK || tried == nil || !strings.Contains(text, "The rule has not been saved yet") || strings.Contains(text, "<script>alert") {
		t.Fatalf("%d %s", code, text)
	}
	form.Set("tried", tried[1])
	form.Set("action", "reject")
	if code, _, _ := fx.request("/rules/new", form); code != http.StatusOK {
		t.Errorf("a rule that differs from its dry run: status %d, want 200", code)
	}
	form.Set("action", "hold")
	if code, _, h := fx.request("/rules/new", form); code != http.StatusSeeOther || !strings.HasPrefix(h.Get("Location"), "/rules/7") {
		t.Errorf("%d %v", code, h)
	}
}

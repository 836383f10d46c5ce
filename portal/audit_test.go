package portal

import (
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// The audit log page shows what changed and who changed it. A partner sees the customer's login instead of "you".
func TestTheAuditLogShowsChangesAndActors(t *testing.T) {
	responses := defaultResponses()
	responses["GET /accounts/jansen/trail"] = wire.AuditPage{Records: []wire.AuditRecord{
		{By: "account/jansen", Action: "account set", Object: "account/jansen", Before: `{"login":"jansen","version":1,"route":"a.example"}`, After: `{"login":"jansen","version":2,"route":"b.example","filtered":true}`},
		{By: "root@admin.sock", Action: "filter set", Object: "domain/jansen.example", Before: "spam=tag greylist=on", After: "spam=reject greylist=on"},
		{By: "person/acme", Action: "message open", Object: "quarantine/jansen 000000000S002", After: `{"part":"text"}`}}}
	fx := newFixture(t, responses)
	tags := regexp.MustCompile(`<[^>]*>`)
	for _, c := range []struct{ role, base, actor string }{{"customer", "/my", "you"}, {"partner", "/as/jansen", "jansen"}} {
		fx.role, fx.account = c.role, "jansen"
		_, text, _ := fx.request(c.base+"/trail", nil)
		for _, wantText := range []string{"Mail server: a.example → b.example", "Spam filter: – → on", "jansen.example", "Suspected spam: Reject", "Message viewed", c.actor} {
			if !strings.Contains(tags.ReplaceAllString(text, "\n"), wantText) {
				t.Errorf("the page for %s lacks %q: %s", c.role, wantText, text)
			}
		}
		if !strings.Contains(text, `<span class="soft">`+c.actor+`</span>`) || !strings.Contains(text, `<span class="soft">acme</span>`) || !strings.Contains(text, `href="`+c.base+`/history/000000000S002"`) || strings.Contains(text, "Greylisting") {
			t.Errorf("%s: %s", c.role, text)
		}
	}
}

package portal

import (
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// The trail says what was changed, and who did it: to his partner the customer has a name.
func TestATrailSaysWhatWasChangedAndByWhom(t *testing.T) {
	calls := everything()
	calls["GET /accounts/jansen/trail"] = wire.Trail{Records: []wire.AuditRecord{
		{By: "account/jansen", Action: "account set", Object: "account/jansen", Before: `{"login":"jansen","version":1,"route":"a.example"}`, After: `{"login":"jansen","version":2,"route":"b.example","filtered":true}`},
		{By: "root@admin.sock", Action: "filter set", Object: "domain/jansen.example", Before: "spam=tag greylist=on", After: "spam=reject greylist=on"},
		{By: "person/acme", Action: "message open", Object: "quarantine/jansen 000000000S002", After: `{"part":"text"}`}}}
	d := newDesk(t, calls)
	tags := regexp.MustCompile(`<[^>]*>`)
	for _, c := range []struct{ role, at, who string }{{"customer", "/my", "you"}, {"partner", "/as/jansen", "jansen"}} {
		d.role, d.account = c.role, "jansen"
		_, text, _ := d.ask(c.at+"/trail", nil)
		for _, says := range []string{"Mail server: a.example → b.example", "Spam filter: – → on", "jansen.example", "Suspected spam: Reject", "Message viewed", c.who} {
			if !strings.Contains(tags.ReplaceAllString(text, "\n"), says) {
				t.Errorf("%s does not read %q: %s", c.role, says, text)
			}
		}
		if !strings.Contains(text, `<span class="soft">`+c.who+`</span>`) || !strings.Contains(text, `<span class="soft">acme</span>`) || !strings.Contains(text, `href="`+c.at+`/history/000000000S002"`) || strings.Contains(text, "Greylisting") {
			t.Errorf("%s: %s", c.role, text)
		}
	}
}

package portal

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestWarningLinksToItsFix(t *testing.T) {
	responses := defaultResponses()
	responses["GET /queues"] = []any{}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for check, path := range map[string]string{
		"route": "/my/route", "open-relay": "/my/port25", "mirror": "/my/settings#mirror", "double-login": "/me#password",
	} {
		responses["GET /accounts/jansen/explain"] = wire.Explain{Checks: []wire.Check{{Name: check, Verdict: wire.Bad, Says: "Problem."}}}
		if _, text, _ := fx.request("/my/", nil); !strings.Contains(text, `href="`+path+`"`) {
			t.Errorf("%s: no link to %s", check, path)
		}
	}
}

func TestOperatorBounceIsNotShownAsARejection(t *testing.T) {
	const id = "000000000S002"
	responses := defaultResponses()
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	for by, canceled := range map[string]bool{"person/anna": true, "root@admin.sock": true, "admin.sock": true, "token:desk": true, "mx.a.example": false, "192.0.2.1:25": false} {
		responses["GET /history/"+id] = wire.History{Rows: []wire.HistoryRow{{ID: id, Verdict: "accept", State: "returned", Events: []wire.HistoryEvent{{What: "returned", By: by}}}}}
		_, text, _ := fx.request("/my/history/"+id, nil)
		if strings.Contains(text, "Delivery canceled") != canceled || strings.Contains(text, "Rejected by the receiving server") == canceled || strings.Contains(text, by) == canceled {
			t.Errorf("bounced by %s: %s", by, text)
		}
	}
}

package portal

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// Help desk users cannot see subjects. They must not be led to believe that a message has no subject.
func TestSupportStaffSeeThatSubjectsAreHidden(t *testing.T) {
	responses := defaultResponses()
	responses["GET /quarantine"] = []any{wire.Quarantined{QueueID: "000000000S002", Account: "jansen", Sender: "bounce@bulk.example", Recipients: []string{"info@jansen.example"}}}
	fx := newFixture(t, responses)
	for role, wantText := range map[string]string{"helpdesk": "(subject hidden)", "operator": "(no subject)"} {
		fx.role = role
		_, text, _ := fx.request("/quarantine", nil)
		if !strings.Contains(text, wantText) || strings.Contains(text, "envelope sender bounce@bulk.example") != (role == "helpdesk") {
			t.Errorf("%s does not read %q: %s", role, wantText, text)
		}
	}
	fx.role = "helpdesk"
	if _, text, _ := fx.request("/as/jansen/quarantine", nil); !strings.Contains(text, "Subject and author hidden") {
		t.Error(text)
	}
}

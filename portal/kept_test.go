package portal

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// The help desk does not see subjects: it must not tell a customer that a message has none.
func TestTheHelpDeskReadsThatSubjectsAreHidden(t *testing.T) {
	calls := everything()
	calls["GET /quarantine"] = []any{wire.Quarantined{QueueID: "000000000S002", Account: "jansen", Sender: "bounce@bulk.example", Recipients: []string{"info@jansen.example"}}}
	d := newDesk(t, calls)
	for role, says := range map[string]string{"helpdesk": "(subject hidden)", "operator": "(no subject)"} {
		d.role = role
		_, text, _ := d.ask("/quarantine", nil)
		if !strings.Contains(text, says) || strings.Contains(text, "envelope sender bounce@bulk.example") != (role == "helpdesk") {
			t.Errorf("%s does not read %q: %s", role, says, text)
		}
	}
	d.role = "helpdesk"
	if _, text, _ := d.ask("/as/jansen/quarantine", nil); !strings.Contains(text, "Subject and author hidden") {
		t.Error(text)
	}
}

package diagnose

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestDeferralByAnAbuseCaseIsExplained(t *testing.T) {
	told := []wire.Check{{Name: "case", Verdict: wire.Bad}, {Name: "refused", Verdict: wire.Warn, Said: "450 4.7.1 account jansen cannot send from this address while case 1 is open"}}
	if tellOut(told, "nl"); !strings.Contains(told[1].Do, "als het dossier is gesloten") {
		t.Errorf("of what the case puts off he reads: %+v", told[1])
	}
}

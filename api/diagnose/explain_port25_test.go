package diagnose

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestDeferralByAnAbuseCaseIsExplained(t *testing.T) {
	checks := []wire.Check{{Name: "case", Verdict: wire.Bad}, {Name: "refused", Verdict: wire.Warn, Said: "450 4.7.1 account jansen cannot send from this address while case 1 is open"}}
	if localizeOutbound(checks, "nl"); !strings.Contains(checks[1].Do, "als het dossier is gesloten") {
		t.Errorf("customer text for mail deferred by the case: %+v", checks[1])
	}
}

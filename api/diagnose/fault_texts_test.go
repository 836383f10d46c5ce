package diagnose

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
)

func TestRouteTestHasTextsForEveryFault(t *testing.T) {
	for locale, texts := range map[string]string{"en": routeEN, "nl": routeNL} {
		catalog := i18n.Parse(texts)
		for _, c := range fault.Causes() {
			isReported := c.NeedsRepair() || c.IsDynamicAddress()
			hasTexts := catalog[c.String()] != "" && catalog[c.String()+"-do"] != ""
			if isReported && !hasTexts {
				t.Errorf("%s: %q lacks its text or its advice", locale, c)
			}
		}
	}
}

func TestDutchRouteResultsHaveNoEnglishError(t *testing.T) {
	tester := routeTester{locale: "nl", catalog: i18n.Parse(routeNL)}
	tester.addFailure("server", wire.Bad, "silent", "no response", fault.Info{Cause: fault.Silent}, "remote", "192.0.2.1:25")
	if got := tester.checks[0].Found; got != "Verbinden met 192.0.2.1:25 is mislukt: Time-out van de verbinding" {
		t.Error(got)
	}
}

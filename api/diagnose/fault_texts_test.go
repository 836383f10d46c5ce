package diagnose

import (
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
)

func TestEveryFaultThatCustomersSeeHasItsTexts(t *testing.T) {
	for locale, routeTexts := range map[string]string{"en": routeEN, "nl": routeNL} {
		explain, route := explainCatalog(locale), i18n.Parse(routeTexts)
		for _, c := range fault.Causes() {
			want := func(catalog i18n.Catalog, prefix string) {
				if key := prefix + c.String(); catalog[key] == "" || catalog[key+"-do"] == "" {
					t.Errorf("%s: %q lacks its text or its advice", locale, key)
				}
			}
			switch {
			case c.NeedsRepair():
				want(explain, "port25-")
				want(route, "")
				if causeRemedies[c] == "" {
					t.Errorf("%q has no remedy", c)
				}
			case c.IsDynamicAddress():
				want(explain, "route-")
				want(route, "")
			}
		}
	}
}

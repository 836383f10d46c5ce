package portal

import (
	"maps"
	"strings"
	"testing"

	causes "bsmtpd/filter/policy"
	"bsmtpd/internal/i18n"
	"bsmtpd/portal/web"
)

// Customers see why mail was filtered in their own language. Every cause needs a catalog text in each language, and
// every text needs a cause.
func TestEveryCauseHasATranslation(t *testing.T) {
	for _, lang := range []string{web.English, web.Dutch} {
		catalog := maps.Clone(i18n.Causes(lang))
		for _, c := range causes.Causes() {
			if catalog[string(c)] == "" {
				t.Errorf("%s: no catalog text for the cause %q", lang, c)
			}
			delete(catalog, string(c))
		}
		for name := range catalog {
			t.Errorf("%s: catalog key %s is not a cause", lang, name)
		}
	}
}

// In Dutch, mail that "komt terug" has bounced, so the texts about deferred mail must not use "terug".
func TestDutchTextDoesNotCallDeferredMailBounced(t *testing.T) {
	for name, sentence := range i18n.Parse(dutchCatalog) {
		if (strings.Contains(name, "put-off") || strings.Contains(name, "deferred") || strings.HasPrefix(name, "history.retry-") || name == "verdict.defer" || name == "filter.greylist") && strings.Contains(sentence, "terug") {
			t.Errorf("%s: %s", name, sentence)
		}
	}
	if s := i18n.Causes(web.Dutch)["new-server"]; strings.Contains(s, "terug") {
		t.Error(s)
	}
}

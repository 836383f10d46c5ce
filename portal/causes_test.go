package portal

import (
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/portal/web"
)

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

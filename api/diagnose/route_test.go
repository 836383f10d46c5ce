package diagnose

import (
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
)

func TestRouteCatalogsMatch(t *testing.T) {
	en, nl := i18n.Parse(routeEN), i18n.Parse(routeNL)
	for name, text := range en {
		if _, ok := nl[name]; !ok || strings.Count(text, "{") != strings.Count(nl[name], "{") {
			t.Errorf("%s: %q and %q", name, text, nl[name])
		}
	}
	if len(en) != len(nl) {
		t.Errorf("%d and %d sentences", len(en), len(nl))
	}
}

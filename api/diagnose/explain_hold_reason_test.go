package diagnose

import (
	"testing"

	"bsmtpd/spool"
)

func TestDutchTextOmitsTheServersHoldReasons(t *testing.T) {
	for _, c := range []struct{ by, locale, want string }{
		{"salvage", "nl", ""}, {"", "nl", ""}, {"salvage", "en", "why"}, {"account/jansen", "nl", "why"}, {"person/anna", "en", ""},
	} {
		if got := holdReason(&spool.Hold{By: c.by, Reason: "why"}, c.locale); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

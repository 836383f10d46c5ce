package cli

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestAnEmptyImportSaysSo(t *testing.T) {
	for _, p := range []wire.Progress{{}, {Seen: 1, Done: 1}, {Failed: 1}} {
		if text := ImportSummary("account", p); strings.Contains(text, "no records") != (p.Seen+p.Failed == 0) {
			t.Errorf("%+v: %s", p, text)
		}
	}
}

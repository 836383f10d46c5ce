package api

import (
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

func TestARepeatedListEntryKeepsItsFirstReason(t *testing.T) {
	fx := newFixture(t)
	const first, second = "dup.example REJECT a\n", "dup.example REJECT b\n"
	for _, step := range []struct {
		file      string
		unchanged int64
	}{{first + second, 1}, {first + second, 2}, {first, 1}} {
		for _, dryRun := range []bool{true, false} {
			p, err := fx.admin.ImportEntries(fx.ctx(), strings.NewReader(step.file), "f", client.ListFilter{}, wire.ListPut{DryRun: dryRun}, func(wire.Progress) {})
			if err != nil || p.Failed != 0 || p.Unchanged != step.unchanged {
				t.Errorf("%q, dry run %t: %+v, %v; want %d unchanged", step.file, dryRun, p, err, step.unchanged)
			}
		}
	}
}

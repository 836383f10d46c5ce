package upgrade

import (
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// An upgrade is often tried on a copy while production still runs protocol version 22, which writes no marker.
func TestRepositoryWithoutAMarker(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	settings := harness.Isolated().With(harness.Settings{"backup.repo": t.TempDir(), "backup.every": "0s"})
	production, clone := harness.NewServer(t, settings), harness.NewServer(t, settings)
	production.Program, clone.ExpectFaults = buildProtocol22.binary(t), true
	production.Start()
	production.CLI("backup", "create")
	production.Stop()
	harness.MustRun(t, "cp", "-a", production.Data, clone.Data)
	production.Start()
	production.CLI("backup", "create")

	clone.Start()
	if r := clone.Try("backup", "prune", "--keep-last", "1"); r.Err() == nil || !strings.Contains(r.Stderr, "same cluster ID") {
		t.Errorf("the copy's prune: %s", r.Output())
	}

	production.Stop()
	production.Program = ""
	production.Start()
	production.CLI("backup", "create")
	if out := production.CLI("backup", "prune", "--keep-last", "1"); !strings.Contains(out, "deleted 2 backups") {
		t.Errorf("the prune after the upgrade: %s", out)
	}
}

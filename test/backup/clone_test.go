package backup

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func listIDs(t *testing.T, s *harness.Server) (ids []string) {
	t.Helper()
	for _, b := range waitForBackups(t, s, "there are backups", func([]wire.Backup) bool { return true }) {
		ids = append(ids, b.ID)
	}
	return ids
}

// Guarantee C26.
func TestOnlyOneCopyOfAServerChangesItsBackups(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	settings := harness.Settings{"backup.repo": t.TempDir(), "backup.keep.last": 1, "backup.keep.daily": 0, "backup.keep.weekly": 0}
	production, clone := newServer(t, settings), newServer(t, settings)
	production.ExpectFaults, clone.ExpectFaults = true, true
	production.Start()
	addCustomer(production)
	shared := create(t, production).ID
	production.Stop()
	harness.MustRun(t, "cp", "-a", production.Data, clone.Data)
	production.Start()
	newer := create(t, production).ID

	repo := settings["backup.repo"].(string)
	clone.Set(harness.Settings{"backup.repo": ""})
	clone.Start()
	expectFailure(t, clone.Try("backup", "prune", "--repo", repo, "--keep-last", "1"), "same cluster ID")
	clone.Set(harness.Settings{"backup.repo": repo})
	clone.Restart()
	waitForMetric(t, clone, "bsmtpd_ownership_lost 1")
	send(t, clone, 1, 100)
	for _, args := range [][]string{{"create"}, {"prune"}, {"prune", shared}, {"prune", "--config", clone.Config}} {
		expectFailure(t, clone.Try(append([]string{"backup"}, args...)...), `"bsmtpd cluster adopt"`)
	}
	if status := clone.Try("status").Output(); !strings.Contains(strings.Join(strings.Fields(status), " "), "bsmtpd cluster adopt") {
		t.Errorf("the status has no advice: %s", status)
	}

	clone.Stop()
	expectFailure(t, clone.Try("backup", "prune", "--config", clone.Config), "same cluster ID")

	clone.Start()
	clone.CLI("cluster", "adopt")
	expectFailure(t, production.Try("backup", "create"), "same cluster ID")
	own := create(t, clone).ID
	clone.CLI("backup", "prune")
	clone.CLI("backup", "prune", "--config", clone.Config)
	if ids := listIDs(t, clone); !slices.Equal(ids, []string{newer, own}) {
		t.Errorf("the backups are %v, want %s and %s", ids, newer, own)
	}
	restore := harness.Run(t, "", harness.Program(t), "backup", "restore", "latest", "--config", clone.Config, "--data", filepath.Join(t.TempDir(), "data"))
	expectFailure(t, restore, newer+"  another server with the ID of cluster")
}

func TestRestoredServerCountsTheBackupThatItCameFrom(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	settings := harness.Settings{"backup.repo": t.TempDir()}
	lost, restored := newServer(t, settings), newServer(t, settings)
	lost.Start()
	id := create(t, lost).ID
	lost.Stop()
	restored.CLI("backup", "restore", "--config", restored.Config)
	restored.Start()
	harness.Until(t, "the status names the backup", func() bool { return strings.Contains(restored.Try("status").Output(), id) })
}

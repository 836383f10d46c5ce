package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// waitForRecovery waits until the status names the given restorable backup, and has a warning with the given text or,
// if that is empty, no unusable backup.
func waitForRecovery(t *testing.T, s *harness.Server, restorable, warning string) {
	t.Helper()
	harness.Retry(t, fmt.Sprintf("%s can restore %q and warns %q", s.Name(), restorable, warning), func() error {
		status, err := s.API.Status(t.Context())
		if err != nil {
			return err
		}
		r, got, warnings := status.Recovery, "", strings.Join(status.Warnings, "\n")
		if r.Restorable != nil {
			got = r.Restorable.ID
		}
		if got != restorable || (r.Unusable == nil) != (warning == "") || !strings.Contains(warnings, warning) {
			return fmt.Errorf("it can restore %q and warns %q", got, warnings)
		}
		return nil
	})
}

func newKey(t *testing.T) string { return harness.Run(t, "", harness.Program(t), "key", "new").Stdout }

// Guarantee C25.
func TestStatusNamesTheRestorableBackup(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	repo := t.TempDir()
	s := newServer(t, harness.Settings{"backup.repo": repo})
	s.Start()
	addCustomer(s)
	expectOutput(t, s.Try("status"), "no backup")
	first := create(t, s)
	expectOutput(t, s.Try("status", "--all"), first.ID)

	send(t, s, 1, 10<<10)
	create(t, s)
	packs, _ := filepath.Glob(filepath.Join(repo, "packs/*/*"))
	data, err := os.ReadFile(packs[0])
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(packs[0], data, 0o600))
	expectFailure(t, s.Try("backup", "verify", "--config", s.Config), "has problems")
	waitForRecovery(t, s, first.ID, "because it is damaged; the newest that can be restored is backup "+first.ID+" in "+repo+`; run "bsmtpd backup create"`)
	waitForMetric(t, s, "bsmtpd_backup_failing 1")

	third := create(t, s)
	waitForRecovery(t, s, third.ID, "")
	s.CLI("backup", "prune", third.ID, "--yes")
	s.Restart()
	waitForRecovery(t, s, first.ID, "no longer in the repository")

	must(t, os.Rename(repo, repo+".unmounted"))
	s.Try("backup", "list")
	waitForRecovery(t, s, "", "the repository cannot be read")
	waitForMetric(t, s, "bsmtpd_backup_restorable_timestamp_seconds 0")
	waitForRecovery(t, s, create(t, s, "--repo", t.TempDir()).ID, "")
}

// Guarantee C25.
func TestKeyRotationLeavesARestorableBackup(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	keyFile := filepath.Join(t.TempDir(), "key")
	setKeys := func(keys string) { must(t, os.WriteFile(keyFile, []byte(keys), 0o600)) }
	old, current := newKey(t), newKey(t)
	setKeys(old)
	s := newServer(t, harness.Settings{"backup.repo": t.TempDir(), "node.encryption.key_file": keyFile})
	s.Start()
	first := create(t, s)

	setKeys(current) // too early
	expectFailure(t, s.Try("backup", "verify"), "has problems")
	waitForRecovery(t, s, "", "it needs key "+first.Key+`, which node.encryption does not supply; no other backup can be restored in full; run "bsmtpd key rotate"`)
	s.CLI("key", "rotate")
	second := waitForBackups(t, s, "the rotation causes a backup", func(all []wire.Backup) bool { return len(all) == 2 })[1]
	waitForRecovery(t, s, second.ID, "")

	setKeys(old)
	s.CLI("backup", "prune", "--keep-last", "1", "--yes")
	waitForRecovery(t, s, first.ID, "it needs key "+second.Key)
	setKeys(current + old)
	expectOutput(t, s.Try("backup", "verify"), "2 backups verified")
	setKeys(newKey(t) + current)
	expectOutput(t, s.Try("key", "rotate"), "keep key "+second.Key)
}

func TestStatusFollowsCommandsOnAnotherRepository(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, repo := newServer(t, nil), t.TempDir()
	s.Start()
	addCustomer(s)
	first, second := create(t, s, "--repo", repo), create(t, s, "--repo", repo)
	s.CLI("backup", "prune", second.ID, "--yes", "--repo", repo+"/")
	waitForRecovery(t, s, first.ID, "no longer in the repository")

	send(t, s, 1, 10<<10)
	waitForRecovery(t, s, create(t, s, "--repo", repo).ID, "")
	packs, _ := filepath.Glob(filepath.Join(repo, "packs/*/*"))
	data, err := os.ReadFile(packs[0])
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(packs[0], data, 0o600))
	expectFailure(t, s.Try("backup", "verify", "--repo", repo), "has problems")
	waitForRecovery(t, s, first.ID, "because it is damaged")

	s.Stop()
	s.CLI("backup", "verify", first.ID, "--repo", repo)
	s.CLI("backup", "prune", first.ID, "--yes", "--repo", repo)
}

func TestABackupFromBeforeTheCatalogNeedsItsKey(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	keyFile, old, current := filepath.Join(t.TempDir(), "key"), newKey(t), newKey(t)
	must(t, os.WriteFile(keyFile, []byte(old), 0o600))
	s := newServer(t, harness.Settings{"node.encryption.key_file": keyFile})
	s.Start()
	b := create(t, s, "--repo", t.TempDir())
	s.Stop()
	must(t, os.Remove(filepath.Join(s.Data, "backups.json")))
	s.Start()
	must(t, os.WriteFile(keyFile, []byte(current+old), 0o600))
	s.CLI("key", "rotate", "--wait")
	must(t, os.WriteFile(keyFile, []byte(current), 0o600))
	s.Restart()
	waitForRecovery(t, s, "", "it needs key "+b.Key)
}

func TestAllNodesKnowTheRestorableBackup(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	a := newServer(t, harness.Settings{"node.name": "a", "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1"), "backup.repo": t.TempDir()})
	b := newServer(t, harness.Settings{"node.name": "b", "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1"), "node.cluster.learner": true})
	a.ExpectFaults, b.ExpectFaults = true, true
	a.InitCluster()
	a.Start()
	b.JoinVia(a)
	b.Start()
	first, second := create(t, a), create(t, a)
	waitForRecovery(t, b, second.ID, "")
	a.CLI("backup", "prune", second.ID, "--yes")
	waitForRecovery(t, b, first.ID, `run "bsmtpd backup create" on node a`)
}

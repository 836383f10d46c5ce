package backup

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestAFullRepositoryKeepsItsBackups(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "it mounts a file system")
	harness.Need(t, "unshare", "util-linux")
	harness.Need(t, "mount", "mount")
	t.Parallel()
	repo := t.TempDir()
	s := newServer(t, harness.Settings{"backup.repo": repo})
	s.Wrap = []string{"unshare", "-m", "sh", "-c", `mount -t tmpfs -o size=1m tmpfs "$0" && exec "$@"`, repo}
	if exec.Command(s.Wrap[0], append(s.Wrap[1:], "true")...).Run() != nil {
		t.Skip("a small file system cannot be mounted here")
	}
	s.Start()
	addCustomer(s)
	send(t, s, 1, 1<<10)
	first := create(t, s)
	send(t, s, 2, 2<<20)
	expectFailure(t, s.Try("backup", "create"), "no space left on device")
	waitForMetric(t, s, `bsmtpd_backup_failures_total{operation="backup"} 1`)
	send(t, s, 3, 1<<10)
	s.CLI("backup", "prune")
	s.CLI("backup", "verify", first.ID)
}

// Root shares a repository with the server's user, and restores a directory that this user can serve.
func TestRootLeavesNoFileThatTheServerCannotUse(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "it runs the server as another user")
	t.Parallel()
	const nobody = 65534
	dir, err := os.MkdirTemp("", "bsmtpd-backup")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	repo, program := filepath.Join(dir, "repo"), filepath.Join(dir, "bsmtpd")
	harness.MustRun(t, "chmod", "755", dir)
	harness.MustRun(t, "install", "-d", "-o", "65534", "-g", "65534", "-m", "700", repo)
	harness.MustRun(t, "install", harness.Program(t), program)
	newOwnedServer := func(name string) *harness.Server {
		s := newServer(t, harness.Settings{"node.user": nobody, "node.data_dir": filepath.Join(dir, name), "backup.repo": repo})
		s.Program, s.Config = program, filepath.Join(dir, name+".yaml")
		s.WriteConfig(nil)
		harness.MustRun(t, "chmod", "644", s.Config)
		return s
	}

	s := newOwnedServer("old")
	s.Start()
	addCustomer(s)
	send(t, s, 1, 1<<10)
	byRoot := create(t, s, "--repo", repo)
	if byServer := create(t, s); byServer.Parent != byRoot.ID {
		t.Errorf("the server did not continue root's backup: %+v", byServer)
	}
	s.CLI("backup", "prune", byRoot.ID)
	s.Stop()

	s = newOwnedServer("new")
	s.CLI("backup", "restore", "--config", s.Config)
	s.Start()
	if n := s.Queued(); n != 1 {
		t.Errorf("restored %d messages, want 1", n)
	}
}

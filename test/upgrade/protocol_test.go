package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A node can be rolled back until the last node is upgraded. After that the older build refuses the data.
func TestRollbackEndsWhenAllNodesAreUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, version13)
	f := newFleet(t, 3, version13)
	x := f.waiting(t)
	f[0].CLI("events", "--all", "--on")
	x.some(5)
	for _, build := range []string{this, version13, this} {
		f.upgrade(t, f[2], build)
		f.transfer(t, f[2])
		x.some(5)
		f[2].CLI("queue", "remove", "--account", "jansen", "--reason", "test")
	}
	f.arrives(t, x)

	f.upgrade(t, f[0], this)
	f.upgrade(t, f[1], this)
	harness.Retry(t, "the new protocol version is active", func() error {
		c, err := f[1].Cluster()
		if err == nil && c.Speaks != machine.ProtocolVersion {
			err = fmt.Errorf("it is %d", c.Speaks)
		}
		return err
	})
	x.some(5)
	f.arrives(t, x)
	f[1].Kill()
	f[1].use(version13)
	wantWords(t, f[1].refuses(), "has format 7 and this build reads format 5")
	f[1].use(this)
	f[1].Start()
	f.settled(t)
}

// Directories of formats 5 and 6 and their backups open with all mail. The older build refuses what this one makes of them.
func TestDataOfProtocolVersion13IsUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for number, format := range map[int]int{11: 7, 12: 8} {
		t.Run(fmt.Sprint("format ", format), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := newServer(t, number)
			s.use(version13)
			if format == 8 {
				key := filepath.Join(dir, "key")
				harness.MustRun(t, s.Program, "key", "new", key)
				s.Set(harness.Settings{"node.encryption.key_file": key})
			}
			s.InitCluster()
			s.Start()
			f := fleet{s}
			x := f.waiting(t)
			x.some(5)
			oldBackup, newBackup := filepath.Join(dir, "old.backup"), filepath.Join(dir, "new.backup")
			s.CLI("cluster", "backup", oldBackup)
			s.Kill()

			s.use(this)
			s.Start()
			harness.Retry(t, "a backup requires the new protocol version", func() error {
				x.some(1)
				s.CLI("cluster", "backup", newBackup)
				return restoreRefused(t, s, newBackup)
			})
			f.arrives(t, x)
			s.Stop()
			s.use(version13)
			wantWords(t, s.refuses(), fmt.Sprintf("has format %d and this build reads format 5", format))

			restored := filepath.Join(dir, "restored")
			harness.MustRun(t, program(t, this), "cluster", "restore", oldBackup, "--config", s.Config, "--data", restored)
			r := harness.Run(t, "", program(t, this), "spool", "verify", "--config", s.Config, "--data", restored)
			wantWords(t, r.Output(), "5 messages")
		})
	}
}

// restoreRefused returns an error unless the build of protocol version 13 refuses a backup for its format.
func restoreRefused(t *testing.T, s *server, backup string) error {
	r := harness.Run(t, "", program(t, version13), "cluster", "restore", backup, "--config", s.Config, "--data", filepath.Join(t.TempDir(), "data"))
	if r.Code == 0 {
		return errors.Join(errors.New("the older build restored it"), os.Remove(backup))
	}
	wantWords(t, r.Output(), fmt.Sprintf("have format %d and this build reads format 2", machine.ProtocolVersion))
	return nil
}

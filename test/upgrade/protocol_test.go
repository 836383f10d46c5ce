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
	binaryFor(t, buildProtocol13)
	tc := newTestCluster(t, 3, buildProtocol13)
	snd := tc.newSuspendedCustomer(t)
	tc[0].CLI("events", "--all", "--on")
	snd.sendN(5)
	for _, build := range []string{buildCurrent, buildProtocol13, buildCurrent} {
		tc.upgrade(t, tc[2], build)
		tc.transferLeadership(t, tc[2])
		snd.sendN(5)
		tc[2].CLI("queue", "remove", "--account", "jansen", "--reason", "test")
	}
	tc.deliverAll(t, snd)

	tc.upgrade(t, tc[0], buildCurrent)
	tc.upgrade(t, tc[1], buildCurrent)
	harness.Retry(t, "the new protocol version is active", func() error {
		c, err := tc[1].Cluster()
		if err == nil && c.Speaks != machine.ProtocolVersion {
			err = fmt.Errorf("it is %d", c.Speaks)
		}
		return err
	})
	snd.sendN(5)
	tc.deliverAll(t, snd)
	tc[1].Kill()
	tc[1].useBuild(buildProtocol13)
	expectContains(t, tc[1].expectStartFailure(), "has format 7 and this build reads format 5")
	tc[1].useBuild(buildCurrent)
	tc[1].Start()
	tc.waitHealthy(t)
}

// The current build opens data directories of formats 5 and 6, and their backups, with all mail. The older build
// refuses the upgraded directories and their new backups.
func TestDataOfProtocolVersion13IsUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for number, format := range map[int]int{11: 7, 12: 8} {
		t.Run(fmt.Sprint("format ", format), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := newServer(t, number)
			s.useBuild(buildProtocol13)
			if format == 8 {
				key := filepath.Join(dir, "key")
				harness.MustRun(t, s.Program, "key", "new", key)
				s.Set(harness.Settings{"node.encryption.key_file": key})
			}
			s.InitCluster()
			s.Start()
			tc := testCluster{s}
			snd := tc.newSuspendedCustomer(t)
			snd.sendN(5)
			oldBackup, newBackup := filepath.Join(dir, "old.backup"), filepath.Join(dir, "new.backup")
			s.CLI("cluster", "backup", oldBackup)
			s.Kill()

			s.useBuild(buildCurrent)
			s.Start()
			harness.Retry(t, "a backup requires the new protocol version", func() error {
				snd.sendN(1)
				s.CLI("cluster", "backup", newBackup)
				return checkRestoreRejected(t, s, newBackup)
			})
			tc.deliverAll(t, snd)
			s.Stop()
			s.useBuild(buildProtocol13)
			expectContains(t, s.expectStartFailure(), fmt.Sprintf("has format %d and this build reads format 5", format))

			restored := filepath.Join(dir, "restored")
			harness.MustRun(t, binaryFor(t, buildCurrent), "cluster", "restore", oldBackup, "--config", s.Config, "--data", restored)
			r := harness.Run(t, "", binaryFor(t, buildCurrent), "spool", "verify", "--config", s.Config, "--data", restored)
			expectContains(t, r.Output(), "5 messages")
		})
	}
}

// checkRestoreRejected returns an error unless buildProtocol13 refuses to restore a backup because of its format.
func checkRestoreRejected(t *testing.T, s *server, backup string) error {
	r := harness.Run(t, "", binaryFor(t, buildProtocol13), "cluster", "restore", backup, "--config", s.Config, "--data", filepath.Join(t.TempDir(), "data"))
	if r.Code == 0 {
		return errors.Join(errors.New("the older build restored it"), os.Remove(backup))
	}
	expectContains(t, r.Output(), fmt.Sprintf("have format %d and this build reads format 2", machine.ProtocolVersion))
	return nil
}

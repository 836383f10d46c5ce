package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestScheduledBackupsArePrunedAndSurviveAFailover(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	repo := t.TempDir()
	var nodes []*harness.Server
	for i := range 3 {
		s := newServer(t, harness.Settings{"node.name": fmt.Sprint("n", i+1), "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1"),
			"backup.repo": repo, "backup.keep.last": 2, "backup.keep.daily": 0, "backup.keep.weekly": 0})
		if s.ExpectFaults = true; i == 0 {
			s.InitCluster()
		} else {
			s.JoinVia(nodes[0])
		}
		s.Start()
		nodes = append(nodes, s)
	}
	harness.Until(t, "all nodes vote", func() bool {
		c, err := nodes[0].Cluster()
		for _, m := range c.Members {
			if m.Role != wire.RoleLeader && m.Role != wire.RoleVoter {
				return false
			}
		}
		return err == nil && len(c.Members) == len(nodes)
	})
	addCustomer(nodes[0])
	send(t, nodes[0], 1, 10<<10)
	for _, s := range nodes {
		s.Reload(harness.Settings{"backup.interval": "1s"})
	}
	harness.Until(t, "old backups are pruned", func() bool { return strings.Contains(nodes[0].FullLog(), "backups pruned") })
	waitForMetric(t, nodes[2], "bsmtpd_backup_last_success_timestamp_seconds 1")
	if audit := nodes[1].CLI("audit", "list"); !strings.Contains(audit, "backup schedule") {
		t.Errorf("the audit log lacks the scheduled backups:\n%s", audit)
	}

	nodes[0].Kill()
	killed := time.Now()
	waitForBackups(t, nodes[2], "another node continues the series", func(all []wire.Backup) bool {
		return len(all) == 2 && all[0].Node != "n1" && all[0].At.After(killed)
	})
	nodes[1].Stop()
	nodes[2].Stop()
	nodes[2].CLI("backup", "verify", "--config", nodes[2].Config)
}

package upgrade

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"bsmtpd/cluster/ownership"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

// startWithStores starts the previous release with an object store and a backup in a bucket.
func startWithStores(t *testing.T, store *s3server.Server, bucket string) (*harness.Server, harness.Settings) {
	settings := harness.Isolated().With(store.ObjectSettings("mail")).With(harness.Settings{
		"objects.bucket": bucket, "backup.repo": "s3://" + bucket + "/repo", "backup.interval": "0s",
		"backup.s3.endpoint": store.Endpoint, "backup.s3.access_key": s3server.AccessKey, "backup.s3.secret_key": s3server.SecretKey,
	})
	s := harness.NewServer(t, settings)
	s.Program = buildPrevious.binary(t)
	s.Start()
	s.CLI("objects", "enable")
	s.CLI("backup", "create")
	return s, settings
}

func restartWith(t *testing.T, s *harness.Server, b build) {
	s.Stop()
	s.Program = b.binary(t)
	s.Start()
}

// useStores runs commands that need both markers.
func useStores(t *testing.T, s *harness.Server) {
	t.Helper()
	s.CLI("backup", "create")
	harness.Retry(t, "the object store is writable", func() error { return s.Try("objects", "compact").Err() })
}

func TestCloneOfAnIdleServerDeletesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	store := s3server.Start(t)
	for i, c := range []struct {
		production, clone build
		finalize          bool // after the copy
	}{
		{buildPrevious, buildCurrent, false},
		{buildCurrent, buildPrevious, false},
		{buildCurrent, buildPrevious, true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			bucket := fmt.Sprint("bucket", i)
			store.AddVersionedBucket(bucket, true)
			production, settings := startWithStores(t, store, bucket)
			restartWith(t, production, c.production)
			useStores(t, production)
			time.Sleep(time.Duration(tier.Pick(0, 0, 6)) * ownership.Interval)

			clone := harness.NewServer(t, settings)
			clone.Program = c.clone.binary(t)
			clone.ExpectFaults = true
			production.Process().Signal(syscall.SIGSTOP)
			harness.MustRun(t, "cp", "-a", production.Data, clone.Data)
			production.Process().Signal(syscall.SIGCONT)
			if c.finalize {
				production.CLI("cluster", "finalize")
			}
			clone.Start()
			if r := clone.Try("objects", "compact"); r.Err() == nil {
				t.Errorf("the clone's compaction: %s", r.Output())
			}
			if r := clone.Try("backup", "prune", "--keep-last", "1"); r.Err() == nil || !strings.Contains(r.Stderr, "same cluster ID") {
				t.Errorf("the clone's prune: %s", r.Output())
			}
			useStores(t, production)
			expectContains(t, production.CLI("backup", "prune", "--keep-last", "1"), "deleted 2 backups")
		})
	}
}

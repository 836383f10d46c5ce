package backup

import (
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

func TestBackupsInS3(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	bucket := s3server.Start(t)
	key := filepath.Join(t.TempDir(), "key")
	harness.MustRun(t, harness.Program(t), "key", "new", key)
	for name, keyFile := range map[string]string{"plain": "", "encrypted": key} {
		settings := harness.Settings{"node.encryption.key_file": keyFile, "backup.repo": "s3://" + s3server.Bucket + "/" + name,
			"backup.s3.endpoint": bucket.Endpoint, "backup.s3.access_key": s3server.AccessKey, "backup.s3.secret_key": s3server.SecretKey}
		s := newServer(t, settings)
		s.Start()
		addCustomer(s)
		send(t, s, 1, 1<<20)
		first := create(t, s)
		send(t, s, 2, 1<<10)
		second := create(t, s)
		if second.Parent != first.ID || second.WrittenBytes > first.WrittenBytes/10 || second.Encrypted != (keyFile != "") {
			t.Errorf("%s: after %+v, the second backup is %+v", name, first, second)
		}
		s.CLI("backup", "prune", "--keep-last", "1")

		// The command reaches the same repository with credentials of its own, and without the key.
		withEnv := slices.Concat([]string{"env"}, bucket.Env(), []string{harness.Program(t), "--data", s.Data, "backup"})
		for _, command := range [][]string{{"create"}, {"verify"}, {"list", "--account", "jansen", "--messages"}} {
			harness.MustRun(t, slices.Concat(withEnv, command, []string{"--repo", bucket.URL(name)})...)
		}
		s.Stop()

		drill := newServer(t, settings)
		drill.CLI("backup", "restore", second.ID, "--config", drill.Config, "--test")
		drill.Start()
		drill.CLI("backup", "verify")
		drill.Stop()

		restored := newServer(t, settings)
		restored.CLI("backup", "restore", second.ID, "--config", restored.Config)
		restored.Start()
		if n := restored.Queued(); n != 2 {
			t.Errorf("%s: restored %d messages, want 2", name, n)
		}
		restored.Stop()
	}
}

func TestAnUnreachableRepositoryDoesNotAffectMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	endpoint := harness.FreeAddr(t, "127.0.0.1") // reserved, and nothing listens
	s := newServer(t, harness.Settings{"backup.repo": "http://" + endpoint + "/bucket", "backup.interval": "1s",
		"backup.s3.access_key": "key", "backup.s3.secret_key": "secret"})
	s.Start()
	addCustomer(s)
	// The ownership marker may fail first, which also raises the metric.
	failure := regexp.MustCompile("the scheduled backup failed.*" + regexp.QuoteMeta(endpoint))
	harness.Until(t, "the status names the cause of the failed backup", func() bool { return failure.MatchString(s.Try("status").Stdout) })
	waitForMetric(t, s, "bsmtpd_backup_failing 1")
	expectFailure(t, s.Try("backup", "list"), endpoint)
	send(t, s, 1, 1<<10)
	s.Stop()
}

func TestBackupsInABucketThatLimitsVersions(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	store := s3server.Start(t, "MINIO_API_OBJECT_MAX_VERSIONS=3")
	for bucket, locked := range map[string]bool{"versioned": false, "locked": true} {
		store.AddVersionedBucket(bucket, locked)
		s := newServer(t, harness.Settings{"backup.repo": "s3://" + bucket,
			"backup.s3.endpoint": store.Endpoint, "backup.s3.access_key": s3server.AccessKey, "backup.s3.secret_key": s3server.SecretKey})
		s.Start()
		for range 4 {
			create(t, s)
		}
		s.Stop()
		repo, err := s3.Open(host.System(), "s3://"+bucket, store.Config(), nil)
		if err != nil {
			t.Fatal(err)
		}
		markers := 0
		err = repo.List(t.Context(), "owners", func(objstore.Object) error { markers++; return nil })
		if err != nil || (markers > 1) != locked {
			t.Errorf("%s: found %d markers (%v); only locked versions call for a successor", bucket, markers, err)
		}
	}
}

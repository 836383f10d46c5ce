package backup

import (
	"context"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
)

type versionedStore struct {
	objstore.Store
	versioning s3.Versioning
}

func (s versionedStore) Versioning(context.Context) s3.Versioning { return s.versioning }

func TestVersionedRepositoryIsNotSaidToFreeSpace(t *testing.T) {
	var s Service
	s.cfg.Store(&Config{Repo: "s3://backups"})
	for i, step := range []struct {
		versioning s3.Versioning
		freed      int64
		warnings   int // in the status
	}{{s3.VersionsKept, 0, 1}, {s3.VersioningUnknown, 100, 1}, {s3.VersionsExpire, 0, 0}, {s3.Unversioned, 100, 0}} {
		store, pruned := newJobStore(context.Background(), versionedStore{versioning: step.versioning}), wire.BackupsPruned{FreedBytes: 100}
		Repo{Store: store}.correctFreedBytes(t.Context(), &pruned)
		s.checkVersioning(t.Context(), "s3://backups", store, new(error))
		if got := s.VersioningWarnings(); pruned.FreedBytes != step.freed || (len(pruned.Warnings) > 0) != (step.freed == 0) || len(got) != step.warnings {
			t.Errorf("step %d: %+v, and the status has %q", i, pruned, got)
		}
	}
}

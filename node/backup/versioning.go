package backup

import (
	"context"
	"fmt"

	"bsmtpd/api/wire"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/mail"
)

// Versioning implements s3.CheckVersioning.
func (s *jobStore) Versioning(ctx context.Context) s3.Versioning {
	return s3.CheckVersioning(ctx, s.Store)
}

// checkVersioning records whether the configured repository keeps deleted objects, unless its job has failed.
func (s *Service) checkVersioning(ctx context.Context, repo string, store objstore.Store, jobErr *error) {
	if *jobErr != nil {
		return
	}
	switch s3.CheckVersioning(ctx, store) {
	case s3.VersionsKept:
		s.versioned.Store(&repo)
	case s3.Unversioned, s3.VersionsExpire:
		s.versioned.Store(nil)
	}
}

// VersioningWarnings warns if the last job has found that pruning frees no space in the configured repository.
func (s *Service) VersioningWarnings() []string {
	if repo := s.versioned.Load(); repo == nil || *repo != s.config().Repo {
		return nil
	}
	return []string{"backup.repo: pruning frees no space, because " + s3.VersioningAdvice + `; then run "bsmtpd backup list" to repeat the check`}
}

// correctFreedBytes replaces the freed space in the result of a pruning with a warning if the store keeps versions.
func (r Repo) correctFreedBytes(ctx context.Context, p *wire.BackupsPruned) {
	if p.FreedBytes == 0 {
		return
	}
	switch size := mail.Size(p.FreedBytes); s3.CheckVersioning(ctx, r.Store) {
	case s3.VersionsKept:
		p.FreedBytes, p.Warnings = 0, append(p.Warnings, fmt.Sprintf("the space of the deleted data (%s) stays in use, because %s", size, s3.VersioningAdvice))
	case s3.VersionsExpire:
		p.FreedBytes, p.Warnings = 0, append(p.Warnings, fmt.Sprintf("the space of the deleted data (%s) stays in use until the bucket's lifecycle rule expires its versions", size))
	}
}

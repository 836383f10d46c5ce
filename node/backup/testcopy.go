package backup

import (
	"context"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// ErrTestCopy is the error for a pruning on a test copy, or a backup to its configured repository.
var ErrTestCopy = mail.Fail(mail.Conflict, "this server is a test copy, so it deletes no backups and only reads backup.repo; to back it up, name an empty directory with --repo")

// checkTestCopyTarget returns an error unless a test copy may write a backup to repo. The repository must not be the
// configured one, and must have no backups of another cluster.
func checkTestCopyTarget(ctx context.Context, repo Repo, isConfigured bool) error {
	if isConfigured {
		return ErrTestCopy
	}
	list, err := repo.List(ctx)
	if slices.ContainsFunc(list.Backups, func(b wire.Backup) bool { return b.Cluster != repo.Cluster }) {
		return mail.Failf(mail.Conflict, "this server is a test copy, and %s has backups of another cluster; name an empty directory with --repo", list.Repo)
	}
	return err
}

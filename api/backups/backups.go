// Package backups serves the API for backup repositories. [Handler] runs each job for as long as its request lasts,
// and streams the job's progress and result. A job uses either the node's configured repository or one that the client
// serves, so a request can never make the node open a path or URL.
package backups

import (
	"context"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// Job holds what every operation on a repository needs.
type Job struct {
	By       string                    // names the caller in the audit log
	Store    objstore.Store            // the client's repository; nil for the configured one
	Progress func(wire.BackupProgress) // may be nil
}

// Service performs the operations on backup repositories. Errors are *mail.Error.
type Service interface {
	// List returns the backups in the configured repository.
	List(ctx context.Context) (wire.BackupList, error)
	// Create makes a backup, and records it as the cluster's last one.
	Create(ctx context.Context, job Job) (wire.BackupCreated, error)
	// Verify checks the named backups, or all of them. Damage is reported in the result.
	Verify(ctx context.Context, job Job, ids []string) (wire.BackupsVerified, error)
	// Prune deletes backups, and the data that only they need.
	Prune(ctx context.Context, job Job, r wire.PruneBackups) (wire.BackupsPruned, error)
	// Contents passes the listing of an account to emit, in parts.
	Contents(ctx context.Context, job Job, r wire.ListBackupContents, emit func(wire.BackupContents) error) error
	// Restore adds an account's missing data to the cluster. If it fails midway, it also returns what it has done.
	Restore(ctx context.Context, job Job, r wire.RestoreAccount) (*wire.AccountRestored, error)
	// VerifyObjects checks the object store, and uses no repository. Damage is reported in the result.
	VerifyObjects(ctx context.Context, job Job, r wire.VerifyObjects) (wire.ObjectsVerified, error)
	// RestoreObjects restores the mail in damaged objects. If it fails midway, it also returns what it has done.
	RestoreObjects(ctx context.Context, job Job, r wire.RestoreObjects) (*wire.ObjectsRestored, error)
	// RepairObjects is like RestoreObjects, but verifies all objects, writes a lost marker and needs no repository.
	RepairObjects(ctx context.Context, job Job, r wire.RepairObjects) (*wire.ObjectsRestored, error)
}

// Handler serves the backup endpoints.
type Handler struct {
	Service Service // nil if the node has none
	Streams *endpoint.Streamer

	jobs jobTable
}

var errNoService = mail.Fail(mail.Conflict, "this server does not support backup repositories")

// Register adds the backup endpoints to the API.
func (h *Handler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "backups")
	job := g.RequireRecentLogin()
	stale := g.WithFreshness(endpoint.AllowStale)
	stale.Handle("GET", "/backups", "list-backups", "List the backups in the configured repository", h.list)
	job.Handle("POST", "/backups", "create-backup", "Make an incremental backup, as JSON lines of BackupEvent", h.create)
	job.WithFreshness(endpoint.AllowStale).Handle("POST", "/backups/verify", "verify-backups", "Verify backups, as JSON lines of BackupEvent", h.verify)
	job.Handle("POST", "/backups/prune", "prune-backups", "Delete old backups from a repository, as JSON lines of BackupEvent", h.prune)
	job.Handle("POST", "/backups/contents", "list-backup-contents",
		"List an account's folders and messages in a backup, as JSON lines of BackupEvent", h.contents)
	job.Handle("POST", "/backups/restore", "restore-account",
		"Restore an account, folder or message from a backup, as JSON lines of BackupEvent", h.restore)
	stale.Handle("DELETE", "/backups/jobs/{job}", "cancel-backup-job", "Cancel a backup job that the caller started", h.cancel)
	stale.Handle("POST", "/backups/jobs/{job}/store", "serve-backup-store",
		"Serve a repository to a backup job. The protocol is internal to the command line", h.exchange)
	h.registerObjects(a)
}

func (h *Handler) list(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.BackupList], error) {
	if h.Service == nil {
		return nil, errNoService
	}
	list, err := h.Service.List(ctx)
	return endpoint.Respond(list), err
}

func (h *Handler) create(ctx context.Context, in *struct{ Body *wire.CreateBackup }) (*huma.StreamResponse, error) {
	return h.start(ctx, orZero(in.Body).BackupSource, readWrite, func(ctx context.Context, job Job, emit emitFunc) error {
		created, err := h.Service.Create(ctx, job)
		if err != nil {
			return err
		}
		return emit(wire.BackupEvent{Created: &created})
	})
}

func (h *Handler) verify(ctx context.Context, in *struct{ Body *wire.VerifyBackups }) (*huma.StreamResponse, error) {
	r := orZero(in.Body)
	return h.start(ctx, r.BackupSource, readWrite, func(ctx context.Context, job Job, emit emitFunc) error { // it marks damaged packs
		verified, err := h.Service.Verify(ctx, job, r.Backups)
		if err != nil {
			return err
		}
		return emit(wire.BackupEvent{Verified: &verified})
	})
}

func (h *Handler) prune(ctx context.Context, in *struct{ Body *wire.PruneBackups }) (*huma.StreamResponse, error) {
	return h.start(ctx, orZero(in.Body).BackupSource, readWrite, func(ctx context.Context, job Job, emit emitFunc) error {
		pruned, err := h.Service.Prune(ctx, job, orZero(in.Body))
		if err != nil {
			return err
		}
		return emit(wire.BackupEvent{Pruned: &pruned})
	})
}

func (h *Handler) contents(ctx context.Context, in *struct{ Body wire.ListBackupContents }) (_ *huma.StreamResponse, err error) {
	if in.Body.Login, err = parseLoginOrAddress(in.Body.Login); err != nil {
		return nil, err
	}
	return h.start(ctx, in.Body.BackupSource, readOnly, func(ctx context.Context, job Job, emit emitFunc) error {
		return h.Service.Contents(ctx, job, in.Body, func(c wire.BackupContents) error { return emit(wire.BackupEvent{Contents: &c}) })
	})
}

func (h *Handler) restore(ctx context.Context, in *struct{ Body wire.RestoreAccount }) (_ *huma.StreamResponse, err error) {
	if in.Body.Login, err = parseLoginOrAddress(in.Body.Login); err != nil {
		return nil, err
	}
	return h.start(ctx, in.Body.BackupSource, readOnly, func(ctx context.Context, job Job, emit emitFunc) error {
		restored, err := h.Service.Restore(ctx, job, in.Body)
		if restored != nil {
			if err := emit(wire.BackupEvent{Restored: restored}); err != nil {
				return err
			}
		}
		return err
	})
}

// parseLoginOrAddress parses a login, or the address of a user mailbox.
func parseLoginOrAddress(name mail.Login) (mail.Login, error) {
	if !strings.Contains(string(name), "@") {
		return endpoint.ParseLogin(string(name))
	}
	addresses, err := directory.ParseMailAddresses(mail.Address(name))
	if err != nil {
		return "", endpoint.Invalid(err)
	}
	return mail.Login(addresses[0]), nil
}

// orZero returns an optional request body.
func orZero[T any](body *T) (v T) {
	if body != nil {
		return *body
	}
	return v
}

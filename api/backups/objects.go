package backups

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
)

// registerObjects adds the jobs that verify the object store and repair it from backups.
func (h *Handler) registerObjects(a huma.API) {
	job := endpoint.NewGroup(a, "objects").RequireRecentLogin()
	job.Handle("POST", "/objects/verify", "verify-objects",
		"Find missing or corrupt objects and the affected messages, as JSON lines of BackupEvent", h.verifyObjects)
	job.Handle("POST", "/objects/restore", "restore-objects",
		"Restore the mail in missing or corrupt objects from backups, as JSON lines of BackupEvent", h.restoreObjects)
	job.Handle("POST", "/objects/repair", "repair-objects",
		"Verify the object store, restore its mail from backups and make it usable again, as JSON lines of BackupEvent", h.repairObjects)
}

func (h *Handler) verifyObjects(ctx context.Context, in *struct{ Body *wire.VerifyObjects }) (*huma.StreamResponse, error) {
	return h.start(ctx, wire.BackupSource{}, readOnly, func(ctx context.Context, job Job, emit emitFunc) error {
		verified, err := h.Service.VerifyObjects(ctx, job, orZero(in.Body))
		if err != nil {
			return err
		}
		return emit(wire.BackupEvent{ObjectsVerified: &verified})
	})
}

func (h *Handler) restoreObjects(ctx context.Context, in *struct{ Body *wire.RestoreObjects }) (*huma.StreamResponse, error) {
	r := orZero(in.Body)
	return h.startRestore(ctx, r.BackupSource, func(ctx context.Context, job Job) (*wire.ObjectsRestored, error) {
		return h.Service.RestoreObjects(ctx, job, r)
	})
}

func (h *Handler) repairObjects(ctx context.Context, in *struct{ Body *wire.RepairObjects }) (*huma.StreamResponse, error) {
	r := orZero(in.Body)
	return h.startRestore(ctx, r.BackupSource, func(ctx context.Context, job Job) (*wire.ObjectsRestored, error) {
		return h.Service.RepairObjects(ctx, job, r)
	})
}

// startRestore starts a job that restores objects. It sends the result even after an error.
func (h *Handler) startRestore(ctx context.Context, source wire.BackupSource, run func(context.Context, Job) (*wire.ObjectsRestored, error)) (*huma.StreamResponse, error) {
	return h.start(ctx, source, readOnly, func(ctx context.Context, job Job, emit emitFunc) error {
		restored, err := run(ctx, job)
		if restored != nil {
			if err := emit(wire.BackupEvent{ObjectsRestored: restored}); err != nil {
				return err
			}
		}
		return err
	})
}

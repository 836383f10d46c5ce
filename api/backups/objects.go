package backups

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
)

// registerObjects adds the jobs that verify the object store and repair it from backups.
func (h *Handler) registerObjects(a huma.API) {
	job := func(verb, summary string) huma.Operation {
		return endpoint.RequireRecentLogin(endpoint.Operation("POST", "/objects/"+verb, "objects", verb+"-objects", summary+", as JSON lines of BackupEvent", endpoint.ScopeAdmin))
	}
	endpoint.Register(a, job("verify", "Find missing or corrupt objects and the affected messages"), h.verifyObjects)
	endpoint.Register(a, job("restore", "Restore the mail in missing or corrupt objects from backups"), h.restoreObjects)
	endpoint.Register(a, job("repair", "Verify the object store, restore its mail from backups and make it usable again"), h.repairObjects)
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

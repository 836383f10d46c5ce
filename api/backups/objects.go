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
	return h.start(ctx, r.BackupSource, readOnly, func(ctx context.Context, job Job, emit emitFunc) error {
		restored, err := h.Service.RestoreObjects(ctx, job, r)
		if restored != nil {
			if err := emit(wire.BackupEvent{ObjectsRestored: restored}); err != nil {
				return err
			}
		}
		return err
	})
}

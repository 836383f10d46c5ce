package backup

import (
	"context"
	"io"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/concurrent"
)

// keepOwnership renews the marker in the configured repository until ctx is canceled.
func (s *Service) keepOwnership(ctx context.Context) {
	if s.config().Repo == "" {
		return
	}
	var store objstore.Store
	for wasLost := false; ; {
		next, err := ownership.Interval, error(nil)
		if store == nil {
			store, err = s.configured.open(ctx, s.config())
			s.recordOpen(ctx, err)
		}
		if err == nil {
			next, err = s.deps.Owner.Keep(ctx, repository.Place(store, s.deps.Cluster.Identity().Cluster))
		}
		if err != nil && ctx.Err() == nil { // the file with the credentials may have been replaced
			if c, ok := store.(io.Closer); ok {
				c.Close() // closes only idle connections, and cannot fail
			}
			store = nil
		}
		if isLost := s.deps.Owner.Lost() != nil; isLost != wasLost {
			wasLost = isLost
			s.OwnerChanged()
		}
		if host.Sleep(ctx, next) != nil {
			return
		}
	}
}

// recordOpen sets or clears the warning that the configured repository cannot be opened.
func (s *Service) recordOpen(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		s.openErr.Store(nil)
	} else if s.openErr.Swap(&err) == nil {
		s.deps.Log.Warn("cannot open the backup repository", "error", err)
	}
}

// MayHaveRunningOwner reports whether the marker of r.Cluster may belong to a server that has not shut down.
func (r Repo) MayHaveRunningOwner(ctx context.Context) (bool, error) {
	data, _, err := repository.Place(r.Store, r.Cluster).Markers().Read(ctx)
	m, exists := ownership.DecodeMarker(data)
	isInUse := !m.Released || m.NeedsAdoption
	return exists && isInUse, err
}

// OwnerChanged makes the service list the repository again, which the other owner may have pruned, and retry a backup
// that is due. It does not block.
func (s *Service) OwnerChanged() {
	s.monitor.recheck()
	concurrent.Signal(s.wake)
}

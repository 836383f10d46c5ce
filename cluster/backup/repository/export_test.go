package repository

import (
	"context"

	"bsmtpd/cluster/ownership"
)

// SetOwner replaces the stamp of an unencrypted backup.
func (r *Repository) SetOwner(ctx context.Context, id string, stamp ownership.Stamp) error {
	m, err := r.readManifest(ctx, manifestDir, id)
	if err != nil {
		return err
	}
	m.Owner = stamp
	return r.store.Put(ctx, backupObject(manifestDir, id), m.encode(backupKeys{}))
}

// WithPackBytes returns o with another size at which a pack is full.
func (o CreateOptions) WithPackBytes(n int) CreateOptions {
	o.packBytes = n
	return o
}

package repository

import "context"

// CompletenessCheck lists the repository's objects, and returns a function that reports whether a backup is complete:
// it lacks no mail, and its objects exist and have not been found damaged. The function reads only the manifest, and
// is valid for the backups that existed before this call.
func (r *Repository) CompletenessCheck(ctx context.Context) (func(id string) (bool, error), error) {
	objects, err := r.takeInventory(ctx)
	return func(id string) (bool, error) {
		m, err := r.readManifest(ctx, manifestDir, id)
		return m != nil && m.Damage == "" && objects.isComplete(m), err
	}, err
}

// keepNewestDecryptable adds to keep the newest of the backups that the keyring can open, so that backups with a
// missing key cannot displace it. It does nothing if the keyring has no source, because the keys are then unknown.
func (r *Repository) keepNewestDecryptable(backups []Backup, keep map[string]bool) {
	for i := len(backups) - 1; i >= 0 && r.keyring.Source != ""; i-- {
		if b := backups[i]; b.Key == "" || r.keyring.Has(b.Key) {
			keep[b.ID] = true
			return
		}
	}
}

package repository

import (
	"fmt"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const adviceObjects = "use a larger disk, or configure an empty object store and add --objects"

// checkSpace returns an error if the disk of a data directory is certainly too small for the backup, and calls warn if
// it may be. The repository compresses better than the state store, so the need lies between the two sizes.
func (b *Reader) checkSpace(fsys host.FS, o RestoreOptions) error {
	var compressed int64
	for _, p := range b.manifest.State {
		compressed += p.Size
	}
	plain, advice := b.Backup.StateBytes, "use a larger disk"
	if o.Bodies == nil {
		plain, advice = plain+b.Backup.BodyBytes, adviceObjects
		for _, p := range b.manifest.Index.Packs {
			compressed += p.Live
		}
	}
	free, known := datadir.FreeSpace(fsys, o.Dir)
	switch {
	case !known || plain <= free:
	case compressed > free:
		return mail.Failf(mail.LowSpace, "nothing was restored: backup %s needs between %s and %s, but the disk of %s has only %s free; %s",
			b.Backup.ID, mail.Size(compressed), mail.Size(max(plain, compressed)), o.Dir, mail.Size(free), advice)
	case o.Warn != nil:
		o.Warn(fmt.Sprintf("backup %s may need up to %s, and the disk of %s has %s free; if the restore fails, %s", b.Backup.ID, mail.Size(plain), o.Dir, mail.Size(free), advice))
	}
	return nil
}

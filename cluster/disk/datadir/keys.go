package datadir

import (
	"fmt"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Unlock loads the data keys of a directory, if it has any, without modifying it; see atrest.Unlock. It fails if an
// encrypted directory has no data keys.
func Unlock(h host.Host, dir string, id Identity, keyring atrest.Keyring) (*atrest.KeyStore, error) {
	keyStore, err := atrest.Unlock(h.FS, dir, keyring, h.Rand("at-rest"))
	if err == nil {
		if _, has := keyStore.Key(); !has && id.Format == FormatEncrypted {
			err = mail.Failf(mail.Broken, "data directory %s is encrypted, and lacks both %s and %s", dir, atrest.KeyStoreName, atrest.KeyStoreCopyName)
		}
	}
	if mail.KindOf(err) == mail.Broken {
		return nil, fmt.Errorf("%w; nothing can be decrypted without the data keys; move the directory aside and rejoin the cluster, or restore a backup", err)
	}
	return keyStore, err
}

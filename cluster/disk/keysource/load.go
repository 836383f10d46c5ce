// Package keysource loads the keys for encryption at rest from the operator's key file or key command. [Watcher]
// applies key changes to a running node, and warns if the next start would not find the key in use.
package keysource

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config specifies the source of a data directory's keys. At most one of KeyFile and KeyCommand is set.
type Config struct {
	DataDir     string
	KeyFile     string
	KeyCommand  string
	DecryptOnly bool // use the keys only to decrypt existing data
}

// Load returns the keys from the key file or key command. The keyring is empty if neither is configured.
func Load(h host.Host, c Config) (keyring atrest.Keyring, err error) {
	var data []byte
	keyring.DecryptOnly = c.DecryptOnly
	switch {
	case c.KeyFile != "":
		keyring.Source = "node.encryption.key_file " + c.KeyFile
		if host.IsInDir(c.DataDir, c.KeyFile) {
			err = errors.New("the key file is inside the data directory, so any copy of the data includes the key; move it, preferably to another disk")
		} else {
			data, err = host.ReadFile(h.FS, c.KeyFile, atrest.MaxKeyFileBytes)
		}
	case c.KeyCommand != "":
		keyring.Source = "node.encryption.key_command"
		data, err = h.KeyCommand(c.KeyCommand)
	default:
		return keyring, nil
	}
	if err == nil {
		keyring.Keys, err = atrest.Parse(data)
	}
	if err != nil {
		return keyring, mail.Failf(mail.Conflict, "%s: %v", keyring.Source, err)
	}
	return keyring, nil
}

// LoadDurable is like Load, for callers that may encrypt with the first key. It syncs the key file and loads the
// keys twice, to ensure that they will be available again, even after a power cut.
func LoadDurable(h host.Host, c Config) (atrest.Keyring, error) {
	first, err := Load(h, c)
	if err != nil || len(first.Keys) == 0 {
		return first, err
	}
	if name := c.KeyFile; name != "" {
		if err := syncKeyFile(h.FS, name); err != nil {
			return first, fmt.Errorf("cannot sync %s to disk: %w", first.Source, err)
		}
	}
	second, err := Load(h, c)
	if err == nil && !slices.Equal(first.Keys, second.Keys) {
		err = mail.Fail(mail.Conflict, first.Source+" returns a different key each time, so mail would be unreadable after a restart: generate one key, store it and always return it")
	}
	return second, err
}

// syncKeyFile syncs the key file and its directory, which editors do not do. It ignores errors from file systems
// that cannot sync, because those have no pending writes to lose.
func syncKeyFile(fsys host.FS, name string) error {
	f, err := fsys.Open(name)
	if err != nil {
		return err
	}
	for _, err := range []error{f.Sync(), f.Close(), host.SyncDir(fsys, fsys.PathDir(name))} {
		if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.EROFS) && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}

// Check returns an error if the configured keys cannot be loaded or do not unlock the data directory.
func Check(h host.Host, c Config) error {
	keyring, err := LoadDurable(h, c)
	if err != nil {
		return err
	}
	// Other errors are ignored: the data directory may be unreadable for this user, or on another machine.
	if _, err := atrest.Unlock(h.FS, c.DataDir, keyring, h.Rand("at-rest")); mail.KindOf(err) == mail.Denied {
		return err
	}
	return nil
}

// Package keysource loads the keys for encryption at rest from the operator's key file or key command. [Watcher]
// applies key changes to a running node, and warns if the next start would not find the key in use.
package keysource

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"bsmtpd/cluster/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Config says where the keys of a data directory come from. At most one of KeyFile and KeyCommand is set.
type Config struct {
	DataDir     string
	KeyFile     string
	KeyCommand  string
	DecryptOnly bool // use the keys only to decrypt existing data
}

// Load reads the file, or runs the command.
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
		return keyring, mail.Fail(mail.Conflict, fmt.Sprintf("%s: %v", keyring.Source, err))
	}
	return keyring, nil
}

// LoadDurable is Load for who may encrypt with the first: that one is given again, also after a power cut.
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

// syncKeyFile does what no editor does. A file system that cannot has nothing to lose.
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

// Check says what is wrong with the key that the settings name, also for the data directory that they name.
func Check(h host.Host, c Config) error {
	keyring, err := LoadDurable(h, c)
	if err != nil {
		return err
	}
	// Who checks may not be able to read the data directory, or it is on another machine.
	if _, err := atrest.Unlock(h.FS, c.DataDir, keyring, h.Rand("at-rest")); mail.KindOf(err) == mail.Denied {
		return err
	}
	return nil
}

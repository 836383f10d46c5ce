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
	DataDir    string
	KeyFile    string
	KeyCommand string
	Off        bool // use the keys only to decrypt existing data
}

// Load reads the file, or runs the command.
func Load(h host.Host, c Config) (given atrest.Given, err error) {
	var text []byte
	given.Off = c.Off
	switch {
	case c.KeyFile != "":
		given.From = "node.encryption.key_file " + c.KeyFile
		if host.IsInDir(c.DataDir, c.KeyFile) {
			err = errors.New("the key file is inside the data directory, so any copy of the data includes the key; move it, preferably to another disk")
		} else {
			text, err = host.ReadFile(h.FS, c.KeyFile, atrest.MaxText)
		}
	case c.KeyCommand != "":
		given.From = "node.encryption.key_command"
		text, err = h.KeyCommand(c.KeyCommand)
	default:
		return given, nil
	}
	if err == nil {
		given.Keys, err = atrest.Parse(text)
	}
	if err != nil {
		return given, mail.Fail(mail.Conflict, fmt.Sprintf("%s: %v", given.From, err))
	}
	return given, nil
}

// LoadDurable is Load for who may encrypt with the first: that one is given again, also after a power cut.
func LoadDurable(h host.Host, c Config) (atrest.Given, error) {
	first, err := Load(h, c)
	if err != nil || len(first.Keys) == 0 {
		return first, err
	}
	if name := c.KeyFile; name != "" {
		if err := syncKeyFile(h.FS, name); err != nil {
			return first, fmt.Errorf("cannot sync %s to disk: %w", first.From, err)
		}
	}
	again, err := Load(h, c)
	if err == nil && !slices.Equal(first.Keys, again.Keys) {
		err = mail.Fail(mail.Conflict, first.From+" returns a different key each time, so mail would be unreadable after a restart: generate one key, store it and always return it")
	}
	return again, err
}

// syncKeyFile does what no editor does. A file system that cannot has nothing to lose.
func syncKeyFile(files host.FS, name string) error {
	f, err := files.Open(name)
	if err != nil {
		return err
	}
	for _, err := range []error{f.Sync(), f.Close(), host.SyncDir(files, files.PathDir(name))} {
		if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.EROFS) && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}

// Check says what is wrong with the key that the settings name, also for the data directory that they name.
func Check(h host.Host, c Config) error {
	given, err := LoadDurable(h, c)
	if err != nil {
		return err
	}
	// Who checks may not be able to read the data directory, or it is on another machine.
	if _, err := atrest.Unlock(h.FS, c.DataDir, given, h.Rand("at-rest")); mail.KindOf(err) == mail.Denied {
		return err
	}
	return nil
}

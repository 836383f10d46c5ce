package simtest

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// keyFile is where a computer that encrypts has the operator's keys.
const keyFile = "/etc/bsmtpd/key"

// encrypts reports whether its node has a key. The second of several has none: they must work together.
func (n *Computer) encrypts() bool { return n.w.Config.Node.Encryption.KeyFile != "" && n.number != 2 }

// installKey gives a new disk its first key.
func (n *Computer) installKey() {
	if _, err := n.disk.mem.Stat(keyFile); n.encrypts() && errors.Is(err, fs.ErrNotExist) {
		n.w.keyring.keepKeys(n.disk, n.w.keyring.newKey())
	}
}

// keyring generates and installs the keys for encryption at rest.
type keyring struct {
	*testRun
	chance chance

	keys []string // of encryption at rest: all that the operator has made
}

// newKey draws one as a line of a file. The world keeps it, for backups.
func (k *keyring) newKey() string {
	rng := k.chance.stream(fmt.Sprint("key ", len(k.keys)))
	line := fmt.Sprintf("%016x%016x%016x%016x\n", rng.Uint64(), rng.Uint64(), rng.Uint64(), rng.Uint64())
	k.keys = append(k.keys, line)
	return line
}

// saveKeys does it as an editor: until somebody syncs the folder, a power failure may bring the file of before back.
func (k *keyring) saveKeys(d *disk, text string) {
	k.ok("make the folder of the key", d.mem.MkdirAll(path.Dir(keyFile), 0o700))
	f, err := d.mem.Create(keyFile+"~", vfs.WriteCategoryUnspecified)
	k.ok("save the key", err)
	_, err = f.Write([]byte(text))
	k.ok("save the key", errors.Join(err, f.Sync(), f.Close(), d.mem.Rename(keyFile+"~", keyFile)))
}

// keepKeys saves them for good.
func (k *keyring) keepKeys(d *disk, text string) {
	k.saveKeys(d, text)
	for _, dir := range []string{path.Dir(keyFile), "/etc", "/"} {
		k.ok("sync the key", host.SyncDir(d.mem, dir))
	}
}

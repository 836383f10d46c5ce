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

// hasKey reports whether its node has a key. The second of several has none: they must work together.
func (n *Node) hasKey() bool { return n.w.Config.Node.Encryption.KeyFile != "" && n.number != 2 }

// installKey gives a new disk its first key.
func (n *Node) installKey() {
	if _, err := n.disk.mem.Stat(keyFile); n.hasKey() && errors.Is(err, fs.ErrNotExist) {
		n.w.keyring.writeKeyFileDurably(n.disk, n.w.keyring.newKey())
	}
}

// keyring generates and installs the keys for encryption at rest.
type keyring struct {
	*testRun
	random randSource

	keys []string // of encryption at rest: all that the operator has made
}

// newKey draws one as a line of a file. The world keeps it, for backups.
func (k *keyring) newKey() string {
	rng := k.random.stream(fmt.Sprint("key ", len(k.keys)))
	line := fmt.Sprintf("%016x%016x%016x%016x\n", rng.Uint64(), rng.Uint64(), rng.Uint64(), rng.Uint64())
	k.keys = append(k.keys, line)
	return line
}

// writeKeyFile does it as an editor: until somebody syncs the folder, a power failure may bring the file of before back.
func (k *keyring) writeKeyFile(d *disk, text string) {
	k.must("make the folder of the key", d.mem.MkdirAll(path.Dir(keyFile), 0o700))
	f, err := d.mem.Create(keyFile+"~", vfs.WriteCategoryUnspecified)
	k.must("save the key", err)
	_, err = f.Write([]byte(text))
	k.must("save the key", errors.Join(err, f.Sync(), f.Close(), d.mem.Rename(keyFile+"~", keyFile)))
}

// writeKeyFileDurably saves them for good.
func (k *keyring) writeKeyFileDurably(d *disk, text string) {
	k.writeKeyFile(d, text)
	for _, dir := range []string{path.Dir(keyFile), "/etc", "/"} {
		k.must("sync the key", host.SyncDir(d.mem, dir))
	}
}

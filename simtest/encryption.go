package simtest

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// keyFile is the path of a node's key file for encryption at rest.
const keyFile = "/etc/bsmtpd/key"

// hasKey reports whether the node has an encryption key. Node 2 never has one, to test that encrypted and
// unencrypted nodes interoperate.
func (n *Node) hasKey() bool { return n.w.Config.Node.Encryption.KeyFile != "" && n.number != 2 }

// installKey creates the key file if the node needs one and its disk has none.
func (n *Node) installKey() {
	if _, err := n.disk.mem.Stat(keyFile); n.hasKey() && errors.Is(err, fs.ErrNotExist) {
		n.w.keyring.writeKeyFileDurably(n.disk, n.w.keyring.newKey())
	}
}

// keyring generates and installs the keys for encryption at rest.
type keyring struct {
	*testRun
	random randSource

	keys []string // every key generated so far
}

// newKey generates a key, formatted as a line of the key file. The keyring retains it for restoring backups.
func (k *keyring) newKey() string {
	rng := k.random.stream(fmt.Sprint("key ", len(k.keys)))
	line := fmt.Sprintf("%016x%016x%016x%016x\n", rng.Uint64(), rng.Uint64(), rng.Uint64(), rng.Uint64())
	k.keys = append(k.keys, line)
	return line
}

// writeKeyFile replaces the key file as a text editor would. Until the directory is synced, a power failure may
// bring back the previous file.
func (k *keyring) writeKeyFile(d *disk, text string) {
	k.must("make the folder of the key", d.mem.MkdirAll(path.Dir(keyFile), 0o700))
	f, err := d.mem.Create(keyFile+"~", vfs.WriteCategoryUnspecified)
	k.must("save the key", err)
	_, err = f.Write([]byte(text))
	k.must("save the key", errors.Join(err, f.Sync(), f.Close()))
	k.must("save the key", d.mem.Rename(keyFile+"~", keyFile))
}

// writeKeyFileDurably replaces the key file and syncs its parent directories.
func (k *keyring) writeKeyFileDurably(d *disk, text string) {
	k.writeKeyFile(d, text)
	for _, dir := range []string{path.Dir(keyFile), "/etc", "/"} {
		k.must("sync the key", host.SyncDir(d.mem, dir))
	}
}

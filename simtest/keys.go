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
		n.w.keepKeys(n.disk, n.w.newKey())
	}
}

// newKey draws one as a line of a file. The world keeps it, for backups.
func (w *World) newKey() string {
	rng := w.chance.stream(fmt.Sprint("key ", len(w.keys)))
	line := fmt.Sprintf("%016x%016x%016x%016x\n", rng.Uint64(), rng.Uint64(), rng.Uint64(), rng.Uint64())
	w.keys = append(w.keys, line)
	return line
}

// saveKeys does it as an editor: until somebody syncs the folder, a power failure may bring the file of before back.
func (w *World) saveKeys(d *disk, text string) {
	w.ok("make the folder of the key", d.mem.MkdirAll(path.Dir(keyFile), 0o700))
	f, err := d.mem.Create(keyFile+"~", vfs.WriteCategoryUnspecified)
	w.ok("save the key", err)
	_, err = f.Write([]byte(text))
	w.ok("save the key", errors.Join(err, f.Sync(), f.Close(), d.mem.Rename(keyFile+"~", keyFile)))
}

// keepKeys saves them for good.
func (w *World) keepKeys(d *disk, text string) {
	w.saveKeys(d, text)
	for _, dir := range []string{path.Dir(keyFile), "/etc", "/"} {
		w.ok("sync the key", host.SyncDir(d.mem, dir))
	}
}

package cluster

import (
	"errors"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/host"
)

// encryption is each node's own matter: nothing of it stands in the log, and no other node need know
// (doc/design/storage.md).
type encryption struct {
	*bodies
	safeTurn  chan struct{} // 1 deep: holds a token while safe is used
	safe      *atrest.KeyStore
	keyed     chan struct{}              // 1 deep: there is another data key for new files
	backupKey atomic.Pointer[atrest.Key] // nil: backups are in clear

	toldMu sync.Mutex // guards the rest
	told   Encryption
	stuck  error // why the rewriting does not go on
}

// Encryption says how far a node's files are encrypted. The zero value: not at all.
type Encryption struct {
	On        bool   `json:"on"`                   // new files are
	Key       string `json:"key"`                  // the name of the operator's key that a start needs
	DataKey   uint32 `json:"data_key"`             // the number of that for new files
	Rewriting bool   `json:"rewriting,omitempty"`  // there may be files that are not as new ones are
	LeftBytes int64  `json:"left_bytes,omitempty"` // bytes of them, when they were last counted
}

// Encryption says how it is now.
func (n *encryption) Encryption() Encryption {
	n.toldMu.Lock()
	defer n.toldMu.Unlock()
	return n.told
}

// Scratch gives the file system for who keeps mail in temporary files in dir: see atrest.Keys.Scratch.
func (n *encryption) Scratch(dir string) host.FS { return n.dataKeys.TempFS(n.host.FS, dir) }

// unlock reads the data keys, and changes nothing.
func (n *encryption) unlock() (err error) {
	if n.safe, err = datadir.Unlock(n.host, n.opts.Dir, n.identity, n.opts.Given); err != nil {
		return err
	}
	n.dataKeys, n.rowFiles = n.safe.Keys, n.safe.Keys.WrapFS(n.host.FS)
	return nil
}

// followAtStart first completes what a crash may have ended.
func (n *encryption) followAtStart() error {
	if _, has := n.safe.Key(); has {
		if err := n.mendSafe(); err != nil {
			return err
		}
		if err := n.markEncrypted(); err != nil {
			return err
		}
		n.tellKeys(true)
	}
	if n.opts.offline {
		return nil
	}
	return n.FollowKey(n.opts.Given, false)
}

// FollowKey does what the settings ask for: it switches encryption on or off, or exchanges the operator's key, and
// with it the data key; anew: that one in any case. Files are rewritten afterwards. The caller sees to it that the
// next start is given the first of the keys. After an error all is as before, unless that says which keys to keep.
func (n *encryption) FollowKey(given atrest.Keyring, anew bool) error {
	n.safeTurn <- struct{}{}
	defer func() { <-n.safeTurn }()
	changed, err := n.safe.Apply(given, anew, n.markEncrypted)
	if changed && err != nil && !n.safe.IsIntact() {
		n.tellStuck(err)
		n.wakeRewriting() // which mends it
	}
	if !changed || err != nil {
		return err
	}
	e := n.tellKeys(true)
	if e.On {
		n.log.Info("encrypting new files with a new data key, and rewriting existing files", "key", e.Key, "data_key", e.DataKey)
	} else {
		n.log.Warn("encryption disabled; decrypting all files; the key is needed at startup until this finishes", "key", e.Key)
	}
	return nil
}

// markEncrypted keeps older builds away.
func (n *encryption) markEncrypted() error {
	if n.Identity().Format == datadir.FormatEncrypted {
		return nil
	}
	return n.setFormat(datadir.FormatEncrypted)
}

func (n *encryption) setFormat(format int) error {
	return n.changeIdentity(func(id *datadir.Identity) { id.Format = format })
}

// tellKeys lets all know what the safe holds. The caller has its turn.
func (n *encryption) tellKeys(rewriting bool) Encryption {
	e := Encryption{DataKey: n.dataKeys.Current(), Rewriting: rewriting}
	key, has := n.safe.Key()
	if has {
		e.Key = key.Name()
	}
	if e.On = e.DataKey != 0; e.On {
		n.backupKey.Store(&key)
		n.metrics.encrypted.Set(1)
	} else {
		n.backupKey.Store(nil)
		n.metrics.encrypted.Set(0)
	}
	n.toldMu.Lock()
	n.told, n.stuck = e, nil
	n.toldMu.Unlock()
	if rewriting {
		n.wakeRewriting()
	}
	return e
}

func (n *encryption) wakeRewriting() {
	select {
	case n.keyed <- struct{}{}:
	default:
	}
}

// mendSafe writes the data keys again if one of their files is not as it should be. The caller has the turn.
func (n *encryption) mendSafe() error {
	needed, err := n.safe.Repair()
	if needed && err == nil {
		n.log.Warn("rewrote a missing, damaged or outdated copy of the data keys", "dir", n.opts.Dir)
	}
	return err
}

// Files that are not under the current data key are rewritten one after the other. Only when none is left are the
// other data keys dropped, so a crash may come anywhere: the next start counts again.

const (
	rekeyAgain = 2 * time.Second // after a round that has not come to the end; doubled while none gets further
	safeLook   = time.Minute     // between two looks at the files of the data keys, and at most between two rounds
)

func (n *encryption) rekeyLoop() {
	var again <-chan time.Time // nil: there are no keys
	for pause := rekeyAgain; ; {
		select {
		case <-n.stop:
			return
		case <-n.keyed:
			pause = rekeyAgain
		case <-again:
		}
		before := n.Encryption().LeftBytes
		err := n.rekeyRound()
		if n.ctx.Err() != nil {
			return
		}
		switch e := n.tellStuck(err); {
		case e.Rewriting && e.LeftBytes != before:
			pause = rekeyAgain
		case e.Rewriting:
			pause = min(2*pause, safeLook)
		case e.Key != "" || err != nil:
			pause = safeLook
		default:
			again = nil
			continue
		}
		again = time.After(pause)
	}
}

// rekeyRound rewrites what can be rewritten now.
func (n *encryption) rekeyRound() error {
	n.safeTurn <- struct{}{}
	err := n.mendSafe()
	<-n.safeTurn
	if err != nil || !n.Encryption().Rewriting {
		return err
	}
	if err := n.Short(); err != nil {
		return err
	}
	old, err := n.oldFiles()
	if err != nil {
		return err
	}
	var first error // one file that fails does not hold the others up
	for _, f := range old.state {
		began := time.Now()
		if err := n.rowFiles.Rewrite(f.Name); err == nil {
			old.bytes -= f.Bytes
			n.tellLeft(old.bytes)
		} else if first == nil {
			first = err
		}
		if err := n.breathe(began); err != nil {
			return err
		}
	}
	return errors.Join(first, n.rekeyLogs(old.bytes-old.log), n.dropKeys())
}

// breathe leaves disk and processor to the mail for as long as a step has taken.
func (n *encryption) breathe(began time.Time) error {
	return errors.Join(n.Failed(), host.Sleep(n.ctx, min(time.Since(began), rekeyAgain)))
}

// rekeyLogs goes on with log and shelf for as long as it gets further; beside: bytes of other files that are left.
func (n *encryption) rekeyLogs(beside int64) error {
	for left, some := n.oldLog(); some; {
		began, before := time.Now(), left
		if err := errors.Join(n.rekeyLog(), n.breathe(began)); err != nil {
			return err
		}
		left, some = n.oldLog()
		if n.tellLeft(beside + left); left >= before {
			break
		}
	}
	return nil
}

func (n *encryption) oldLog() (bytes int64, some bool) {
	current := n.dataKeys.Current()
	for number, b := range n.keysInLog() {
		if number != current {
			bytes, some = bytes+b, true
		}
	}
	return bytes, some
}

// leftovers are the files that are not under the current data key.
type leftovers struct {
	state      []atrest.StaleFile
	some       bool  // there are any, here or elsewhere
	bytes, log int64 // of all; of log and shelf
}

// oldFiles counts them, in the order in which rows wander: those that are received soon go by themselves.
func (n *encryption) oldFiles() (l leftovers, err error) {
	received, rerr := n.rowFiles.StaleFiles(path.Join(n.opts.Dir, datadir.SnapshotDir))
	received = slices.DeleteFunc(received, func(f atrest.StaleFile) bool { return !snapshots.IsStream(f.Name) })
	tables, terr := n.rowFiles.StaleFiles(n.snaps.TablesDir())
	l.state, err = n.rowFiles.StaleFiles(path.Join(n.opts.Dir, datadir.StateDir))
	if err = errors.Join(rerr, terr, err); err != nil {
		return l, err
	}
	l.log, l.some = n.oldLog()
	l.bytes = l.log
	for _, f := range slices.Concat(received, tables, l.state) {
		l.bytes, l.some = l.bytes+f.Bytes, true
	}
	n.tellLeft(l.bytes)
	return l, nil
}

// dropKeys ends the rewriting if no file is left. It has the turn from before it counts, so that no exchange comes between.
func (n *encryption) dropKeys() error {
	n.safeTurn <- struct{}{}
	defer func() { <-n.safeTurn }()
	if old, err := n.oldFiles(); err != nil || old.some {
		return err
	}
	if n.safe.HasStaleKeys() {
		// No crash may bring back a file that was replaced or removed.
		for _, sub := range []string{datadir.StateDir, datadir.SnapshotDir, datadir.LogDir, datadir.RetainedDir} {
			if err := host.SyncDir(n.host.FS, path.Join(n.opts.Dir, sub)); err != nil {
				return err
			}
		}
		if err := n.safe.DropStaleKeys(func() error { return n.setFormat(datadir.Format) }); err != nil {
			return err
		}
	}
	if e := n.tellKeys(false); e.On {
		n.log.Info("all files are encrypted with the current data key; older data keys are deleted", "key", e.Key, "data_key", e.DataKey)
	} else {
		n.log.Info("all files are decrypted; the key is no longer needed")
	}
	return nil
}

func (n *encryption) tellLeft(bytes int64) {
	n.metrics.toRewrite.Set(float64(bytes))
	n.toldMu.Lock()
	defer n.toldMu.Unlock()
	n.told.LeftBytes = bytes
}

// tellStuck notes how a round has ended.
func (n *encryption) tellStuck(err error) Encryption {
	n.toldMu.Lock()
	e, news := n.told, err != nil && n.stuck == nil
	n.stuck = err
	n.toldMu.Unlock()
	if news {
		n.log.Error("cannot rewrite files for encryption at rest; retrying", "error", err)
	}
	return e
}

// Unrewritten is why files cannot be rewritten now, or the data keys not kept; nil: nothing is in the way.
func (n *encryption) Unrewritten() error {
	n.toldMu.Lock()
	defer n.toldMu.Unlock()
	return n.stuck
}

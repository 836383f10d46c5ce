package cluster

import (
	"sync"
	"sync/atomic"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
)

// encryption is each node's own matter: nothing of it stands in the log, and no other node need know
// (doc/design/storage.md).
type encryption struct {
	*bodies
	safeTurn  chan struct{} // 1 deep: holds a token while safe is used
	safe      *atrest.Safe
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
func (n *encryption) Scratch(dir string) host.FS { return n.dataKeys.Scratch(n.host.FS, dir) }

// unlock reads the data keys, and changes nothing.
func (n *encryption) unlock() (err error) {
	if n.safe, err = datadir.Unlock(n.host, n.opts.Dir, n.identity, n.opts.Given); err != nil {
		return err
	}
	n.dataKeys, n.rowFiles = n.safe.Keys, n.safe.Keys.Over(n.host.FS)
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
func (n *encryption) FollowKey(given atrest.Given, anew bool) error {
	n.safeTurn <- struct{}{}
	defer func() { <-n.safeTurn }()
	changed, err := n.safe.Follow(given, anew, n.markEncrypted)
	if changed && err != nil && !n.safe.Sound() {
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
	needed, err := n.safe.Mend()
	if needed && err == nil {
		n.log.Warn("rewrote a missing, damaged or outdated copy of the data keys", "dir", n.opts.Dir)
	}
	return err
}

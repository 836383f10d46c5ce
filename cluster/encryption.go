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
	keyStoreLock chan struct{} // 1 deep: holds a token while safe is used
	keyStore     *atrest.KeyStore
	rekeyWake    chan struct{}              // 1 deep: there is another data key for new files
	backupKey    atomic.Pointer[atrest.Key] // nil: backups are in clear

	encStatusMu sync.Mutex // guards the rest
	encStatus   EncryptionStatus
	rekeyErr    error // why the rewriting does not go on
}

// EncryptionStatus says how far a node's files are encrypted. The zero value: not at all.
type EncryptionStatus struct {
	On        bool   `json:"on"`                   // new files are
	Key       string `json:"key"`                  // the name of the operator's key that a start needs
	DataKey   uint32 `json:"data_key"`             // the number of that for new files
	Rewriting bool   `json:"rewriting,omitempty"`  // there may be files that are not as new ones are
	LeftBytes int64  `json:"left_bytes,omitempty"` // bytes of them, when they were last counted
}

// Encryption says how it is now.
func (n *encryption) Encryption() EncryptionStatus {
	n.encStatusMu.Lock()
	defer n.encStatusMu.Unlock()
	return n.encStatus
}

// TempFS gives the file system for who keeps mail in temporary files in dir: see atrest.Keys.Scratch.
func (n *encryption) TempFS(dir string) host.FS { return n.dataKeys.TempFS(n.host.FS, dir) }

// unlockKeys reads the data keys, and changes nothing.
func (n *encryption) unlockKeys() (err error) {
	if n.keyStore, err = datadir.Unlock(n.host, n.opts.Dir, n.identity, n.opts.Keyring); err != nil {
		return err
	}
	n.dataKeys, n.stateFS = n.keyStore.Keys, n.keyStore.Keys.WrapFS(n.host.FS)
	return nil
}

// applyKeysAtStart first completes what a crash may have ended.
func (n *encryption) applyKeysAtStart() error {
	if _, ok := n.keyStore.Key(); ok {
		if err := n.repairKeyStore(); err != nil {
			return err
		}
		if err := n.markEncrypted(); err != nil {
			return err
		}
		n.publishKeyStatus(true)
	}
	if n.opts.offline {
		return nil
	}
	return n.ApplyKeys(n.opts.Keyring, false)
}

// ApplyKeys does what the settings ask for: it switches encryption on or off, or exchanges the operator's key, and
// with it the data key; anew: that one in any case. Files are rewritten afterwards. The caller sees to it that the
// next start is given the first of the keys. After an error all is as before, unless that says which keys to keep.
func (n *encryption) ApplyKeys(keyring atrest.Keyring, newDataKey bool) error {
	n.keyStoreLock <- struct{}{}
	defer func() { <-n.keyStoreLock }()
	changed, err := n.keyStore.Apply(keyring, newDataKey, n.markEncrypted)
	if changed && err != nil && !n.keyStore.IsIntact() {
		n.setRekeyError(err)
		n.wakeRekey() // which mends it
	}
	if !changed || err != nil {
		return err
	}
	e := n.publishKeyStatus(true)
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
	return n.updateIdentity(func(id *datadir.Identity) { id.Format = format })
}

// publishKeyStatus lets all know what the safe holds. The caller has its turn.
func (n *encryption) publishKeyStatus(rewriting bool) EncryptionStatus {
	e := EncryptionStatus{DataKey: n.dataKeys.Current(), Rewriting: rewriting}
	key, ok := n.keyStore.Key()
	if ok {
		e.Key = key.Name()
	}
	if e.On = e.DataKey != 0; e.On {
		n.backupKey.Store(&key)
		n.metrics.encrypted.Set(1)
	} else {
		n.backupKey.Store(nil)
		n.metrics.encrypted.Set(0)
	}
	n.encStatusMu.Lock()
	n.encStatus, n.rekeyErr = e, nil
	n.encStatusMu.Unlock()
	if rewriting {
		n.wakeRekey()
	}
	return e
}

func (n *encryption) wakeRekey() {
	select {
	case n.rekeyWake <- struct{}{}:
	default:
	}
}

// repairKeyStore writes the data keys again if one of their files is not as it should be. The caller has the turn.
func (n *encryption) repairKeyStore() error {
	needed, err := n.keyStore.Repair()
	if needed && err == nil {
		n.log.Warn("rewrote a missing, damaged or outdated copy of the data keys", "dir", n.opts.Dir)
	}
	return err
}

// Files that are not under the current data key are rewritten one after the other. Only when none is left are the
// other data keys dropped, so a crash may come anywhere: the next start counts again.

const (
	rekeyRetry            = 2 * time.Second // after a round that has not come to the end; doubled while none gets further
	keyStoreCheckInterval = time.Minute     // between two looks at the files of the data keys, and at most between two rounds
)

func (n *encryption) rekeyLoop() {
	var retry <-chan time.Time // nil: there are no keys
	for pause := rekeyRetry; ; {
		select {
		case <-n.stop:
			return
		case <-n.rekeyWake:
			pause = rekeyRetry
		case <-retry:
		}
		before := n.Encryption().LeftBytes
		err := n.rekeyRound()
		if n.ctx.Err() != nil {
			return
		}
		switch e := n.setRekeyError(err); {
		case e.Rewriting && e.LeftBytes != before:
			pause = rekeyRetry
		case e.Rewriting:
			pause = min(2*pause, keyStoreCheckInterval)
		case e.Key != "" || err != nil:
			pause = keyStoreCheckInterval
		default:
			retry = nil
			continue
		}
		retry = time.After(pause)
	}
}

// rekeyRound rewrites what can be rewritten now.
func (n *encryption) rekeyRound() error {
	n.keyStoreLock <- struct{}{}
	err := n.repairKeyStore()
	<-n.keyStoreLock
	if err != nil || !n.Encryption().Rewriting {
		return err
	}
	if err := n.ResourceShortage(); err != nil {
		return err
	}
	stale, err := n.findStaleFiles()
	if err != nil {
		return err
	}
	var firstErr error // one file that fails does not hold the others up
	for _, f := range stale.state {
		start := time.Now()
		if err := n.stateFS.Rewrite(f.Name); err == nil {
			stale.bytes -= f.Bytes
			n.setRekeyRemaining(stale.bytes)
		} else if firstErr == nil {
			firstErr = err
		}
		if err := n.throttle(start); err != nil {
			return err
		}
	}
	return errors.Join(firstErr, n.rekeySegments(stale.bytes-stale.logBytes), n.dropOldKeys())
}

// throttle leaves disk and processor to the mail for as long as a step has taken.
func (n *encryption) throttle(start time.Time) error {
	return errors.Join(n.Failed(), host.Sleep(n.ctx, min(time.Since(start), rekeyRetry)))
}

// rekeySegments goes on with log and shelf for as long as it gets further; beside: bytes of other files that are left.
func (n *encryption) rekeySegments(otherBytes int64) error {
	for remaining, found := n.staleLogBytes(); found; {
		start, before := time.Now(), remaining
		if err := errors.Join(n.rekeyLog(), n.throttle(start)); err != nil {
			return err
		}
		remaining, found = n.staleLogBytes()
		if n.setRekeyRemaining(otherBytes + remaining); remaining >= before {
			break
		}
	}
	return nil
}

func (n *encryption) staleLogBytes() (bytes int64, found bool) {
	current := n.dataKeys.Current()
	for keyID, b := range n.logBytesByKey() {
		if keyID != current {
			bytes, found = bytes+b, true
		}
	}
	return bytes, found
}

// staleFiles are the files that are not under the current data key.
type staleFiles struct {
	state           []atrest.StaleFile
	found           bool  // there are any, here or elsewhere
	bytes, logBytes int64 // of all; of log and shelf
}

// findStaleFiles counts them, in the order in which rows wander: those that are received soon go by themselves.
func (n *encryption) findStaleFiles() (stale staleFiles, err error) {
	received, rerr := n.stateFS.StaleFiles(path.Join(n.opts.Dir, datadir.SnapshotDir))
	received = slices.DeleteFunc(received, func(f atrest.StaleFile) bool { return !snapshots.IsStream(f.Name) })
	tables, terr := n.stateFS.StaleFiles(n.snaps.TablesDir())
	stale.state, err = n.stateFS.StaleFiles(path.Join(n.opts.Dir, datadir.StateDir))
	if err = errors.Join(rerr, terr, err); err != nil {
		return stale, err
	}
	stale.logBytes, stale.found = n.staleLogBytes()
	stale.bytes = stale.logBytes
	for _, f := range slices.Concat(received, tables, stale.state) {
		stale.bytes, stale.found = stale.bytes+f.Bytes, true
	}
	n.setRekeyRemaining(stale.bytes)
	return stale, nil
}

// dropOldKeys ends the rewriting if no file is left. It has the turn from before it counts, so that no exchange comes between.
func (n *encryption) dropOldKeys() error {
	n.keyStoreLock <- struct{}{}
	defer func() { <-n.keyStoreLock }()
	if stale, err := n.findStaleFiles(); err != nil || stale.found {
		return err
	}
	if n.keyStore.HasStaleKeys() {
		// No crash may bring back a file that was replaced or removed.
		for _, sub := range []string{datadir.StateDir, datadir.SnapshotDir, datadir.LogDir, datadir.RetainedDir} {
			if err := host.SyncDir(n.host.FS, path.Join(n.opts.Dir, sub)); err != nil {
				return err
			}
		}
		if err := n.keyStore.DropStaleKeys(func() error { return n.setFormat(datadir.Format) }); err != nil {
			return err
		}
	}
	if e := n.publishKeyStatus(false); e.On {
		n.log.Info("all files are encrypted with the current data key; older data keys are deleted", "key", e.Key, "data_key", e.DataKey)
	} else {
		n.log.Info("all files are decrypted; the key is no longer needed")
	}
	return nil
}

func (n *encryption) setRekeyRemaining(bytes int64) {
	n.metrics.rekeyRemaining.Set(float64(bytes))
	n.encStatusMu.Lock()
	defer n.encStatusMu.Unlock()
	n.encStatus.LeftBytes = bytes
}

// setRekeyError notes how a round has ended.
func (n *encryption) setRekeyError(err error) EncryptionStatus {
	n.encStatusMu.Lock()
	e, isNew := n.encStatus, err != nil && n.rekeyErr == nil
	n.rekeyErr = err
	n.encStatusMu.Unlock()
	if isNew {
		n.log.Error("cannot rewrite files for encryption at rest; retrying", "error", err)
	}
	return e
}

// RekeyError is why files cannot be rewritten now, or the data keys not kept; nil: nothing is in the way.
func (n *encryption) RekeyError() error {
	n.encStatusMu.Lock()
	defer n.encStatusMu.Unlock()
	return n.rekeyErr
}

package cluster

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
)

// encryption is the component of a Node that manages encryption at rest. Encryption is local to each node: nothing
// about it is replicated, and peers do not depend on it (doc/design/storage.md).
type encryption struct {
	*bodies
	keyStoreLock chan struct{} // capacity 1; locks keyStore
	keyStore     *atrest.KeyStore
	rekeyWake    chan struct{}                  // capacity 1; wakes rekeyLoop
	backupKey    atomic.Pointer[atrest.Key]     // nil if backups are not encrypted
	keyring      atomic.Pointer[atrest.Keyring] // from the last successful ApplyKeys

	encStatusMu sync.Mutex // guards the fields below
	encStatus   EncryptionStatus
	rekeyErr    error // see RekeyError
}

// EncryptionStatus describes a node's encryption at rest. The zero value means that nothing is encrypted.
type EncryptionStatus struct {
	On        bool   `json:"on"`                   // new files are encrypted
	Key       string `json:"key"`                  // name of the operator's key that is needed at startup
	DataKey   uint32 `json:"data_key"`             // number of the data key for new files
	Rewriting bool   `json:"rewriting,omitempty"`  // some files may still have to be rewritten
	LeftBytes int64  `json:"left_bytes,omitempty"` // size of those files at the last scan
}

// Encryption returns the current encryption status.
func (n *encryption) Encryption() EncryptionStatus {
	n.encStatusMu.Lock()
	defer n.encStatusMu.Unlock()
	return n.encStatus
}

// TempFS returns the file system to use for temporary message files in dir; see atrest.Keys.TempFS.
func (n *encryption) TempFS(dir string) host.FS { return n.dataKeys.TempFS(n.host.FS, dir) }

// dmarcDir is the subdirectory for the counts of DMARC reports. It is created on first use.
const dmarcDir = "dmarc"

// DMARCStore returns the file system and directory for the counts of DMARC reports. Its files are encrypted and
// rewritten like those of the state store.
func (n *encryption) DMARCStore() (vfs.FS, string) { return n.stateFS, path.Join(n.opts.Dir, dmarcDir) }

// unlockKeys loads the data keys without modifying any file.
func (n *encryption) unlockKeys() (err error) {
	if n.keyStore, err = datadir.Unlock(n.host, n.opts.Dir, n.identity, n.opts.Keyring); err != nil {
		return err
	}
	n.dataKeys, n.stateFS = n.keyStore.Keys, n.keyStore.Keys.WrapFS(n.host.FS)
	return nil
}

// applyKeysAtStart completes any key change that a crash has interrupted, and then applies Options.Keyring.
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

// ApplyKeys enables or disables encryption, or rotates the operator's key together with the data key, as keyring
// specifies. newDataKey forces a new data key. Existing files are rewritten in the background.
//
// The caller must ensure that the keyring's first key is available at the next start. After an error nothing has
// changed, unless the error names the keys to keep.
func (n *encryption) ApplyKeys(keyring atrest.Keyring, newDataKey bool) error {
	n.keyStoreLock <- struct{}{}
	defer func() { <-n.keyStoreLock }()
	changed, err := n.keyStore.Apply(keyring, newDataKey, n.markEncrypted)
	if changed && err != nil && !n.keyStore.IsIntact() {
		n.setRekeyError(err)
		n.wakeRekey() // rekeyLoop repairs the key store
	}
	if err == nil {
		n.keyring.Store(&keyring)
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

// markEncrypted marks the data directory as encrypted, so that older builds refuse to open it.
func (n *encryption) markEncrypted() error {
	if n.Identity().Format == datadir.FormatEncrypted {
		return nil
	}
	return n.setFormat(datadir.FormatEncrypted)
}

func (n *encryption) setFormat(format int) error {
	return n.updateIdentity(func(id *datadir.Identity) { id.Format = format })
}

// publishKeyStatus updates the status, metric and backup key from the key store. Except at startup, the caller must
// hold keyStoreLock.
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

// repairKeyStore rewrites the data key files if one is missing, damaged or outdated. Except at startup, the caller
// must hold keyStoreLock.
func (n *encryption) repairKeyStore() error {
	needed, err := n.keyStore.Repair()
	if needed && err == nil {
		n.log.Warn("rewrote a missing, damaged or outdated copy of the data keys", "dir", n.opts.Dir)
	}
	return err
}

// Files that do not use the current data key are rewritten one at a time. The old data keys are deleted only when
// no such file is left. A crash is therefore safe at any point: the next start scans the files again.

const (
	rekeyRetry            = 2 * time.Second // pause after an incomplete round; doubles while there is no progress
	keyStoreCheckInterval = time.Minute     // between checks of the data key files; also the longest pause
)

func (n *encryption) rekeyLoop() {
	var retry <-chan time.Time // nil if there are no data keys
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

// rekeyRound checks the key store and rewrites as many stale files as currently possible.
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
	var firstErr error // a failing file does not block the others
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

// throttle sleeps for as long as the step since start took, up to rekeyRetry, to leave disk and CPU time for mail.
func (n *encryption) throttle(start time.Time) error {
	return errors.Join(n.Failed(), host.Sleep(n.ctx, min(time.Since(start), rekeyRetry)))
}

// rekeySegments calls rekeyLog for as long as it makes progress. otherBytes is the size of the stale files that are
// not segments, for the status.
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

// staleFiles describes the files that do not use the current data key.
type staleFiles struct {
	state           []atrest.StaleFile
	found           bool  // there is a stale file of any kind
	bytes, logBytes int64 // size of all stale files, and of the log and retained segments among them
}

// findStaleFiles scans for stale files. It visits the directories in the order in which a received snapshot moves
// through them. Files of received snapshots are counted but not listed for rewriting, because they are short-lived.
func (n *encryption) findStaleFiles() (stale staleFiles, err error) {
	received, rerr := n.stateFS.StaleFiles(path.Join(n.opts.Dir, datadir.SnapshotDir))
	received = slices.DeleteFunc(received, func(f atrest.StaleFile) bool { return !snapshots.IsStream(f.Name) })
	tables, terr := n.stateFS.StaleFiles(n.snaps.TablesDir())
	state, serr := n.stateFS.StaleFiles(path.Join(n.opts.Dir, datadir.StateDir))
	counts, cerr := n.stateFS.StaleFiles(path.Join(n.opts.Dir, dmarcDir))
	if err = errors.Join(rerr, terr, serr, cerr); err != nil {
		return stale, err
	}
	stale.state = append(state, counts...)
	stale.logBytes, stale.found = n.staleLogBytes()
	stale.bytes = stale.logBytes
	for _, f := range slices.Concat(received, tables, stale.state) {
		stale.bytes, stale.found = stale.bytes+f.Bytes, true
	}
	n.setRekeyRemaining(stale.bytes)
	return stale, nil
}

// dropOldKeys deletes the old data keys and ends the rewrite if no stale file is left. It takes keyStoreLock before
// the scan, so that no key rotation can intervene.
func (n *encryption) dropOldKeys() error {
	n.keyStoreLock <- struct{}{}
	defer func() { <-n.keyStoreLock }()
	if stale, err := n.findStaleFiles(); err != nil || stale.found {
		return err
	}
	if n.keyStore.HasStaleKeys() {
		// Sync the directories, so that a crash cannot bring back a replaced or deleted file.
		for _, sub := range []string{datadir.StateDir, datadir.SnapshotDir, datadir.LogDir, datadir.RetainedDir} {
			if err := host.SyncDir(n.host.FS, path.Join(n.opts.Dir, sub)); err != nil {
				return err
			}
		}
		if err := host.SyncDir(n.host.FS, path.Join(n.opts.Dir, dmarcDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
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

// setRekeyError records the result of a round and returns the current status. It logs only the first of consecutive
// errors.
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

// RekeyError returns the error that currently prevents rewriting files or saving the data keys, or nil.
func (n *encryption) RekeyError() error {
	n.encStatusMu.Lock()
	defer n.encStatusMu.Unlock()
	return n.rekeyErr
}

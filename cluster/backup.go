package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/mail"
)

// The whole state is streamed (cluster/consensus/dump) as a backup, or as a snapshot for a follower that is too far behind.
// An open stream pins the Raft log, which postpones truncation.

const (
	// maxLogPin is how long one stream postpones log truncation. After a truncation the stream can still send the
	// bodies, because they were copied out to the state store, but each chunk costs an extra lookup.
	maxLogPin = 10 * time.Minute

	// logPinAfterSnapshot is how long the log stays pinned after a snapshot was sent. The follower needs time to
	// install the snapshot, and then needs the entries that were appended meanwhile. A follower that needs longer, or
	// more log than maxPinnedLogFactor allows, relies on followerPin.
	logPinAfterSnapshot = 2 * time.Minute

	// maxPinnedLogFactor limits the size of a pinned log, as a multiple of Options.LogBytes.
	maxPinnedLogFactor = 2
)

// streamTracker tracks the open state streams, and invalidates them when a snapshot replaces the state.
type streamTracker struct {
	mu                  sync.Mutex // guards the fields below; held only briefly
	open                int
	pinDeadline         time.Time // when the newest stream stops pinning the log
	followerPinDeadline time.Time // end of the pin for a follower that has received a snapshot
	epoch               uint64    // incremented before and after a state replacement, so odd during it
}

func (s *streamTracker) begin() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open++
	s.pinDeadline = time.Now().Add(maxLogPin)
	return s.epoch
}

// end records that a stream was closed. sent is true if a follower has received all of it.
func (s *streamTracker) end(sent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	if sent {
		s.followerPinDeadline = time.Now().Add(logPinAfterSnapshot)
	}
}

// pinsLog reports whether log truncation should be postponed.
func (s *streamTracker) pinsLog() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	return s.open > 0 && now.Before(s.pinDeadline) || now.Before(s.followerPinDeadline)
}

// hasOpen reports whether any stream is open, even if its pin has expired.
func (s *streamTracker) hasOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open > 0
}

// isLogPinned reports whether a stream prevents log truncation. The pin is ignored if resources are short or the
// log has grown too large.
func (n *bodies) isLogPinned() bool {
	_, segments := n.logs.SealedSegments()
	return n.streams.pinsLog() && !n.truncateEagerly.Load() && n.ResourceShortage() == nil &&
		int64(segments)*int64(n.opts.SegmentBytes) < maxPinnedLogFactor*n.opts.LogBytes+n.opts.SnapshotBytes
}

// followerPin returns the first entry that is kept for a follower that is catching up, and whether there is one. The
// pin is ignored if resources are short, or if the log beyond Options.LogBytes is larger than the free space.
func (n *bodies) followerPin() (index uint64, found bool) {
	if index, found = n.pins.Oldest(time.Now()); !found || n.truncateEagerly.Load() || n.ResourceShortage() != nil {
		return 0, false
	}
	_, segments := n.logs.SealedSegments()
	excess := int64(segments)*int64(n.opts.SegmentBytes) - n.opts.LogBytes
	disk, err := n.host.FS.GetDiskUsage(n.opts.Dir)
	return index, err != nil || disk.TotalBytes == 0 || excess < int64(disk.AvailBytes)
}

// beginReplace starts a replacement of the state. It invalidates all open streams and any that are opened before
// end is called, because their database snapshots do not survive the replacement.
func (s *streamTracker) beginReplace() (end func()) {
	advance := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.epoch++
	}
	advance()
	return advance
}

// currentEpoch returns the epoch for a later call of checkEpoch.
func (s *streamTracker) currentEpoch() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch
}

// checkEpoch returns an error if the state has been replaced since the given epoch, or was being replaced at that
// time. If the caller holds store.stateLock, a nil result stays valid until it releases the lock.
func (s *streamTracker) checkEpoch(epoch uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.epoch != epoch || epoch%2 == 1 {
		return mail.Fail(mail.Unavailable, "this node installed a snapshot while its state was being copied; try again")
	}
	return nil
}

// openFollowerStream returns a point-in-time copy of the state as a stream for a follower. It uses the newest format
// that all members can read.
func (n *bodies) openFollowerStream() (*dump.Stream, error) {
	protocol, err := n.CommonProtocol()
	if err != nil {
		return nil, err
	}
	src, err := n.streamSource(true)
	if err != nil {
		return nil, err
	}
	if protocol < dump.MinProtocol {
		return dump.NewStream(src, directory.LocalPartPrefix)
	}
	return dump.NewStream(src)
}

// openCatchUpStream is like openFollowerStream, but refers to the bodies that the follower holds. coverage is nil if
// those are unknown.
func (n *bodies) openCatchUpStream(coverage *bodysync.Coverage) (*dump.Stream, error) {
	if coverage == nil {
		return n.openFollowerStream()
	}
	src, err := n.streamSource(true)
	if err != nil {
		return nil, err
	}
	src.Omit = n.recalls.Exclude(*coverage).Omit()
	return dump.NewStream(src)
}

// streamSource takes a database snapshot for a stream, and pins the log.
func (n *bodies) streamSource(follower bool) (src dump.Source, err error) {
	epoch := n.streams.begin()
	src = dump.Source{
		Cluster: n.identity.Cluster, Node: n.identity.Node,
		Snapshot: n.db.Snapshot(), Live: n.db, Log: bodystore.New(n.logs.WAL, n.retained, n.reportDamage),
		CheckValid: func() error { return n.streams.checkEpoch(epoch) },
		OnClose:    func(complete bool) { n.streams.end(follower && complete) },
	}
	if src.Term, err = n.logs.GetUint64([]byte(raftlog.CurrentTermKey)); err != nil {
		n.streams.end(false)
		return src, errors.Join(err, src.Snapshot.Close())
	}
	return src, nil
}

const backupBufferBytes = 256 << 10

// Backup writes a point-in-time copy of all records and message bodies to w while the node keeps running. The copy
// includes every change acknowledged before the call if this node is the leader or the caller has called Barrier.
// It is encrypted if the node uses encryption at rest. Backup returns an error if ctx is done first.
//
// The member records, the private key of the cluster CA and the records of the object store are omitted. A restored
// node starts a new cluster, and a stolen backup must not give access to this one.
func (n *Node) Backup(ctx context.Context, w io.Writer) (dump.Info, error) {
	stream, _, err := n.OpenBackup()
	if err != nil {
		return dump.Info{}, err
	}
	buf := make([]byte, backupBufferBytes)
	for err == nil {
		if err = ctx.Err(); err != nil {
			break
		}
		var size int
		if size, err = stream.Read(buf); size > 0 {
			if _, werr := w.Write(buf[:size]); werr != nil {
				err = fmt.Errorf("write the backup: %w", werr)
			}
		}
	}
	if err == io.EOF {
		err = nil
	}
	err = errors.Join(err, stream.Close())
	return stream.Info(), err
}

// BackupReader reads a backup while it is generated.
type BackupReader interface {
	io.ReadCloser
	Info() dump.Info // valid after EOF or Close
}

// OpenBackup is like Backup, but returns a reader and the size of the backup. The size is -1 for an encrypted
// backup, because it is not known in advance. The caller must close the reader: while it is open, obsolete records
// and log segments stay on disk.
func (n *Node) OpenBackup() (r BackupReader, size int64, err error) {
	if err := n.Failed(); err != nil {
		return nil, 0, err
	}
	stream, err := n.openBackupStream()
	for retries := 0; retries < maxDropRetries && n.dropDamage(err); retries++ {
		stream, err = n.openBackupStream()
	}
	if err != nil {
		return nil, 0, fmt.Errorf("copy the state: %w", err)
	}
	if key := n.backupKey.Load(); key != nil {
		return encryptBackup(stream, n.dataKeys, *key), -1, nil
	}
	return stream, stream.Size(), nil
}

// encryptedBackup is the BackupReader of an encrypted backup.
type encryptedBackup struct {
	*io.PipeReader
	stream *dump.Stream
	done   chan struct{}
	info   dump.Info // valid after done is closed
}

// encryptBackup encrypts a stream. It also validates the stream as a restore would, because the client that fetches
// the backup may not have the key to do so.
func encryptBackup(stream *dump.Stream, keys *atrest.Keys, key atrest.Key) *encryptedBackup {
	r, w := io.Pipe()
	s := &encryptedBackup{PipeReader: r, stream: stream, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		enc, err := keys.Seal(w, key)
		if err == nil {
			s.info, err = dump.Check(io.TeeReader(stream, enc))
		}
		if err = errors.Join(err, stream.Close()); err == nil {
			err = enc.Close()
		}
		w.CloseWithError(err)
	}()
	return s
}

// Info implements BackupReader.
func (s *encryptedBackup) Info() dump.Info {
	<-s.done
	return s.info
}

// Close implements io.Closer.
func (s *encryptedBackup) Close() error {
	err := errors.Join(s.PipeReader.Close(), s.stream.Close()) // the stream may be waiting for the object store
	<-s.done
	return err
}

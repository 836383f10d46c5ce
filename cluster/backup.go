package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/dump"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/mail"
)

// Copies of all rows are made for followers that are too far behind, and as backups
// (cluster/dump). While one is made the log is better kept as it is.

const (
	// maxLogPin is how long one stream keeps the log from being cut: what is cut can be
	// sent all the same, for it was brought home, but each such row is one look more.
	maxLogPin = 10 * time.Minute

	// logPinAfterSnapshot is how long the log is kept after a follower was sent all rows: it has
	// to take them in, and needs what came meanwhile. Without that it would be sent
	// all rows again.
	logPinAfterSnapshot = 2 * time.Minute

	// maxPinnedLogFactor bounds how much log is kept for that, in parts of Options.LogBytes.
	maxPinnedLogFactor = 2
)

// streamTracker are the copies of rows that are being made.
type streamTracker struct {
	mu                  sync.Mutex // guards the rest; held for a moment only
	open                int
	pinDeadline         time.Time // when the last of them stops to hold the log
	followerPinDeadline time.Time // until when it is held for a follower that has got one
	epoch               uint64    // changes when an exchange of all rows begins and when it ends: odd during one
}

func (s *streamTracker) begin() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open++
	s.pinDeadline = time.Now().Add(maxLogPin)
	return s.epoch
}

// end ends a stream. sent: a follower has got it all.
func (s *streamTracker) end(sent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	if sent {
		s.followerPinDeadline = time.Now().Add(logPinAfterSnapshot)
	}
}

// pinsLog reports whether the log is better not cut now.
func (s *streamTracker) pinsLog() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	return s.open > 0 && now.Before(s.pinDeadline) || now.Before(s.followerPinDeadline)
}

// hasOpen reports whether a copy is being made, for however long.
func (s *streamTracker) hasOpen() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open > 0
}

// isLogPinned reports whether the log stays as it is although it could be cut.
func (n *bodies) isLogPinned() bool {
	_, segments := n.logs.SealedSegments()
	return n.streams.pinsLog() && !n.truncateEagerly.Load() && n.ResourceShortage() == nil &&
		int64(segments)*int64(n.opts.SegmentBytes) < maxPinnedLogFactor*n.opts.LogBytes+n.opts.SnapshotBytes
}

// beginReplace ends all streams, and those that begin before it is over: what they have frozen does not last.
func (s *streamTracker) beginReplace() (end func()) {
	advance := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.epoch++
	}
	advance()
	return advance
}

// currentEpoch is for lasts, later.
func (s *streamTracker) currentEpoch() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch
}

// checkEpoch is an error if all rows were exchanged since the epoch, or were being so then. Who holds store.turn
// and hears nil can rely on it until he lets that go.
func (s *streamTracker) checkEpoch(epoch uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.epoch != epoch || epoch%2 == 1 {
		return mail.Fail(mail.Unavailable, "this node installed a snapshot while its state was being copied; try again")
	}
	return nil
}

// openStream freezes the rows, and gives them as a stream; see dump.NewStream.
func (n *bodies) openStream(excludePrefixes ...string) (*dump.Stream, error) {
	src, err := n.streamSource(false)
	if err != nil {
		return nil, err
	}
	return dump.NewStream(src, excludePrefixes...)
}

// openFollowerStream is openStream for one, in the newest format that all members read.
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

// streamSource freezes the rows for a stream.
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

// Backup writes all rows with all bodies, as they were at one moment, while the node
// goes on. What was acknowledged before the call is in it where this node leads, or
// Barrier was called. It ends early, with an error, if ctx does. It is encrypted if the node is.
//
// The members stay out, and so does the private key of their authority: a restored node
// begins a cluster of its own, and whoever finds a backup does not get into this one.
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

// BackupReader gives a backup.
type BackupReader interface {
	io.ReadCloser
	Info() dump.Info // when it was read to its end, or closed
}

// OpenBackup is Backup for whoever reads, and wants to know how long it will be. Close
// it: while it is open, rows and log that are not needed any more stay on the disk. The size of
// one that is encrypted is -1: nobody knows it before.
func (n *Node) OpenBackup() (r BackupReader, size int64, err error) {
	if err := n.Failed(); err != nil {
		return nil, 0, err
	}
	stream, err := n.openStream(membership.Prefix)
	for retries := 0; retries < maxDropRetries && n.dropDamage(err); retries++ {
		stream, err = n.openStream(membership.Prefix)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("copy the state: %w", err)
	}
	if key := n.backupKey.Load(); key != nil {
		return encryptBackup(stream, n.dataKeys, *key), -1, nil
	}
	return stream, stream.Size(), nil
}

// encryptedBackup is an encrypted backup while it is made.
type encryptedBackup struct {
	*io.PipeReader
	done chan struct{}
	info dump.Info // after that
}

// encryptBackup reads the rows as a restore would while it encrypts them: whoever fetches them may have no key to do so.
func encryptBackup(stream *dump.Stream, keys *atrest.Keys, key atrest.Key) *encryptedBackup {
	r, w := io.Pipe()
	s := &encryptedBackup{PipeReader: r, done: make(chan struct{})}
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
	err := s.PipeReader.Close()
	<-s.done
	return err
}

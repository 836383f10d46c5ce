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
	// maxHold is how long one stream keeps the log from being cut: what is cut can be
	// sent all the same, for it was brought home, but each such row is one look more.
	maxHold = 10 * time.Minute

	// holdAfter is how long the log is kept after a follower was sent all rows: it has
	// to take them in, and needs what came meanwhile. Without that it would be sent
	// all rows again.
	holdAfter = 2 * time.Minute

	// holdParts bounds how much log is kept for that, in parts of Options.LogBytes.
	holdParts = 2
)

// streams are the copies of rows that are being made.
type streams struct {
	mu    sync.Mutex // guards the rest; held for a moment only
	open  int
	until time.Time // when the last of them stops to hold the log
	after time.Time // until when it is held for a follower that has got one
	epoch uint64    // changes when an exchange of all rows begins and when it ends: odd during one
}

func (s *streams) begin() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open++
	s.until = time.Now().Add(maxHold)
	return s.epoch
}

// end ends a stream. sent: a follower has got it all.
func (s *streams) end(sent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	if sent {
		s.after = time.Now().Add(holdAfter)
	}
}

// hold reports whether the log is better not cut now.
func (s *streams) hold() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	return s.open > 0 && now.Before(s.until) || now.Before(s.after)
}

// some reports whether a copy is being made, for however long.
func (s *streams) some() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open > 0
}

// holds reports whether the log stays as it is although it could be cut.
func (n *bodies) holds() bool {
	_, segments := n.logs.SealedSegments()
	return n.streams.hold() && !n.tight.Load() && n.Short() == nil &&
		int64(segments)*int64(n.opts.SegmentBytes) < holdParts*n.opts.LogBytes+n.opts.SnapshotBytes
}

// exchange ends all streams, and those that begin before it is over: what they have frozen does not last.
func (s *streams) exchange() (over func()) {
	next := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.epoch++
	}
	next()
	return next
}

// current is for lasts, later.
func (s *streams) current() (epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch
}

// lasts is an error if all rows were exchanged since the epoch, or were being so then. Who holds store.turn
// and hears nil can rely on it until he lets that go.
func (s *streams) lasts(epoch uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.epoch != epoch || epoch%2 == 1 {
		return mail.Fail(mail.Unavailable, "this node installed a snapshot while its state was being copied; try again")
	}
	return nil
}

// copyRows freezes the rows, and gives them as a stream; see dump.NewStream.
func (n *bodies) copyRows(without ...string) (*dump.Stream, error) {
	from, err := n.source(false)
	if err != nil {
		return nil, err
	}
	return dump.NewStream(from, without...)
}

// copyForFollower is copyRows for one, in the newest format that all members read.
func (n *bodies) copyForFollower() (*dump.Stream, error) {
	level, err := n.Speaks()
	if err != nil {
		return nil, err
	}
	from, err := n.source(true)
	if err != nil {
		return nil, err
	}
	if level < dump.MinProtocol {
		return dump.NewStream(from, directory.LocalPartPrefix)
	}
	return dump.NewStream(from)
}

// source freezes the rows for a stream.
func (n *bodies) source(follower bool) (from dump.Source, err error) {
	epoch := n.streams.begin()
	from = dump.Source{
		Cluster: n.identity.Cluster, Node: n.identity.Node,
		Snapshot: n.db.Snapshot(), Live: n.db, Log: bodystore.New(n.logs.WAL, n.shelf, n.damaged),
		CheckValid: func() error { return n.streams.lasts(epoch) },
		OnClose:    func(all bool) { n.streams.end(follower && all) },
	}
	if from.Term, err = n.logs.GetUint64([]byte(raftlog.CurrentTermKey)); err != nil {
		n.streams.end(false)
		return from, errors.Join(err, from.Snapshot.Close())
	}
	return from, nil
}

const backupBuffer = 256 << 10

// Backup writes all rows with all bodies, as they were at one moment, while the node
// goes on. What was acknowledged before the call is in it where this node leads, or
// Barrier was called. It ends early, with an error, if ctx does. It is encrypted if the node is.
//
// The members stay out, and so does the private key of their authority: a restored node
// begins a cluster of its own, and whoever finds a backup does not get into this one.
func (n *Node) Backup(ctx context.Context, w io.Writer) (dump.Info, error) {
	rows, _, err := n.OpenBackup()
	if err != nil {
		return dump.Info{}, err
	}
	buf := make([]byte, backupBuffer)
	for err == nil {
		if err = ctx.Err(); err != nil {
			break
		}
		var got int
		if got, err = rows.Read(buf); got > 0 {
			if _, werr := w.Write(buf[:got]); werr != nil {
				err = fmt.Errorf("write the backup: %w", werr)
			}
		}
	}
	if err == io.EOF {
		err = nil
	}
	err = errors.Join(err, rows.Close())
	return rows.Info(), err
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
	rows, err := n.copyRows(membership.Prefix)
	for retries := 0; retries < maxDropRetries && n.dropDamage(err); retries++ {
		rows, err = n.copyRows(membership.Prefix)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("copy the state: %w", err)
	}
	if key := n.backupKey.Load(); key != nil {
		return seal(rows, n.dataKeys, *key), -1, nil
	}
	return rows, rows.Size(), nil
}

// sealedBackup is an encrypted backup while it is made.
type sealedBackup struct {
	*io.PipeReader
	ended chan struct{}
	info  dump.Info // after that
}

// seal reads the rows as a restore would while it encrypts them: whoever fetches them may have no key to do so.
func seal(rows *dump.Stream, keys *atrest.Keys, key atrest.Key) *sealedBackup {
	r, w := io.Pipe()
	s := &sealedBackup{PipeReader: r, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		sealed, err := keys.Seal(w, key)
		if err == nil {
			s.info, err = dump.Check(io.TeeReader(rows, sealed))
		}
		if err = errors.Join(err, rows.Close()); err == nil {
			err = sealed.Close()
		}
		w.CloseWithError(err)
	}()
	return s
}

// Info implements BackupReader.
func (s *sealedBackup) Info() dump.Info {
	<-s.ended
	return s.info
}

// Close implements io.Closer.
func (s *sealedBackup) Close() error {
	err := s.PipeReader.Close()
	<-s.ended
	return err
}

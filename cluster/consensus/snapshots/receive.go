package snapshots

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// receiver saves a snapshot stream from another node to a file.
type receiver struct {
	store    *Store
	id       string
	f        vfs.File // nil once closed
	verifier *dump.Verifier
}

// The disk space that must remain after storing a stream and the state built from it is the disk's size divided by
// reserveDivisor, but at most maxReserveBytes.
const (
	reserveDivisor  = 16
	maxReserveBytes = 64 << 20
)

func newReceiver(store *Store, meta *raft.SnapshotMeta) (*receiver, error) {
	if err := store.DiscardStreams(); err != nil {
		return nil, err
	}
	f, err := store.streamFS.Create(store.filePath(meta.ID, streamSuffix), vfs.WriteCategoryUnspecified)
	verifier := dump.NewVerifier(func(header dump.Header) error { return store.checkHeader(header, meta.Index) })
	return &receiver{store: store, id: meta.ID, f: f, verifier: verifier}, err
}

// Write implements io.Writer.
func (r *receiver) Write(p []byte) (int, error) {
	if err := r.verifier.Update(p); err != nil {
		return 0, err
	}
	n, err := r.f.Write(bytes.Clone(p)) // the file system may modify the buffer
	if err != nil {
		return n, fmt.Errorf("save the received snapshot: %w", err)
	}
	return n, nil
}

// checkHeader rejects a stream that comes from another cluster or does not fit on the disk.
func (s *Store) checkHeader(header dump.Header, index uint64) error {
	if header.Cluster != s.node.Cluster {
		return mail.Failf(mail.Denied, "node %s of cluster %s sent a snapshot to node %s of cluster %s", header.Node, header.Cluster, s.node.Name, s.node.Cluster)
	}
	u, err := s.fs.GetDiskUsage(s.dir)
	if err != nil || u.TotalBytes == 0 { // if the space is unknown, a write fails at worst
		return nil
	}
	// The data is stored twice: as the stream file and as the state built from it. Omitted bodies are not part of it.
	need := uint64(header.Bytes)*2 + min(u.TotalBytes/reserveDivisor, maxReserveBytes)
	if header.Format == dump.FormatRefs {
		copied, err := s.node.CopyBytes(index)
		if err != nil {
			return err
		}
		need += uint64(copied)
	}
	if u.AvailBytes < need {
		return mail.Failf(mail.Limit, "the disk of %s has %s free, but %s is needed for the snapshot from node %s; free some space", s.dir, mail.Size(u.AvailBytes), mail.Size(need), header.Node)
	}
	return nil
}

// close verifies that the stream is complete and intact, and makes its file durable.
func (r *receiver) close() (size int64, err error) {
	if size, err = r.verifier.Finish(); err == nil {
		err = r.f.Sync()
	}
	err = errors.Join(err, r.f.Close())
	r.f = nil
	if err == nil {
		err = host.SyncDir(r.store.fs, r.store.dir)
	}
	return size, err
}

// cancel removes the file.
func (r *receiver) cancel() error {
	var err error
	if r.f != nil {
		err = r.f.Close()
		r.f = nil
	}
	return errors.Join(err, r.store.remove(r.id, streamSuffix))
}

func (s *Store) remove(id, suffix string) error {
	if err := s.fs.Remove(s.filePath(id, suffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// DiscardStreams removes all received streams. It removes the install files first, so that a crash cannot leave a
// missing stream marked as complete.
func (s *Store) DiscardStreams() error {
	for _, suffix := range []string{installSuffix, streamSuffix} {
		ids, err := s.ids(suffix)
		if err != nil {
			return err
		}
		for _, id := range ids {
			if err := s.remove(id, suffix); err != nil {
				return err
			}
		}
		if len(ids) > 0 {
			if err := host.SyncDir(s.fs, s.dir); err != nil {
				return err
			}
		}
	}
	return nil
}

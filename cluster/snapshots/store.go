// Package snapshots keeps what a node has promised of its rows, and the rows that another node
// sends until they are taken in.
package snapshots

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"bsmtpd/cluster/dump"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// Store keeps snapshots for raft. Each is a promise, not a copy: the state database was
// flushed and holds everything up to an index. What is kept is the promise, one
// small file; the rows stay where they are. raft does not read it back at a
// restart (NoSnapshotRestoreOnStart): it goes on from the rows.
//
// A follower that is too far behind is sent the rows as they are when it is sent
// them, which is some entries later than the promise: those it skips when the log
// brings them. It keeps them in a file until they are taken in:
//
//	ID.json     the promise ID: an index and a term
//	ID.rows     a stream that was received, or a part of one
//	ID.install  it was received whole: a promise once its rows are taken in
//	tables/     is made of it meanwhile
type Store struct {
	fs       host.FS
	streamFS vfs.FS // for the files of streams
	dir      string
	node     Node
}

// Node is what there is to know of the node that a store belongs to.
type Node struct {
	Cluster, Name string // whose rows are taken

	// NewStream makes a copy of the rows for a follower.
	NewStream func() (*dump.Stream, error)

	// Accept returns an error if a received snapshot that ends at index must be refused.
	Accept func(index uint64) error
}

// New are the snapshots of a node that serves. What it receives goes through rows, which may encrypt it.
func New(fsys host.FS, streamFS vfs.FS, dir string, node Node) *Store {
	return &Store{fs: fsys, streamFS: streamFS, dir: dir, node: node}
}

// NewOffline are those in a folder, for whoever only looks, or makes promises.
func NewOffline(fsys host.FS, dir string) *Store { return New(fsys, fsys, dir, Node{}) }

var _ raft.SnapshotStore = (*Store)(nil)

const (
	metaSuffix    = ".json"
	streamSuffix  = ".rows"
	installSuffix = ".install"
	tablesDir     = "tables"
	maxMetaBytes  = 1 << 20
	maxSnapshots  = 2
)

func (s *Store) filePath(id, suffix string) string { return path.Join(s.dir, id+suffix) }

// Create implements raft.SnapshotStore. What is written to the sink, if anything, is
// a stream of another node.
func (s *Store) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{store: s, meta: raft.SnapshotMeta{
		Version: version, ID: ID(index, term), Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex,
	}}, nil
}

// ID sorts as the index does.
func ID(index, term uint64) string { return fmt.Sprintf("%020d-%d", index, term) }

// List implements raft.SnapshotStore: newest first.
func (s *Store) List() ([]*raft.SnapshotMeta, error) { return s.list(metaSuffix) }

func (s *Store) list(suffix string) ([]*raft.SnapshotMeta, error) {
	ids, err := s.ids(suffix)
	if err != nil {
		return nil, err
	}
	var out []*raft.SnapshotMeta
	for _, id := range ids {
		meta, err := s.read(id, suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue // it was dropped meanwhile
		}
		if err != nil {
			return nil, err
		}
		out = append(out, meta)
	}
	return out, nil
}

// PendingInstalls are streams that are here as a whole, and not taken in to the end.
func (s *Store) PendingInstalls() ([]*raft.SnapshotMeta, error) { return s.list(installSuffix) }

// CountStreams tells how many streams are here as a whole, and how many files with rows, which
// may be parts.
func (s *Store) CountStreams() (complete, total int, err error) {
	streams, err := s.ids(streamSuffix)
	pending, werr := s.ids(installSuffix)
	return len(pending), len(streams), errors.Join(err, werr)
}

// OpenStream opens the file of a stream.
func (s *Store) OpenStream(id string) (vfs.File, error) {
	return s.streamFS.Open(s.filePath(id, streamSuffix))
}

// IsStream reports whether a file of the folder holds rows.
func IsStream(name string) bool { return strings.HasSuffix(name, streamSuffix) }

// TablesDir is the folder in which tables are made of a stream.
func (s *Store) TablesDir() string { return path.Join(s.dir, tablesDir) }

// RemoveTables removes what a crash has left there.
func (s *Store) RemoveTables() error {
	if err := s.fs.RemoveAll(s.TablesDir()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *Store) read(id, suffix string) (*raft.SnapshotMeta, error) {
	data, err := host.ReadFile(s.fs, s.filePath(id, suffix), maxMetaBytes)
	if err != nil {
		return nil, err
	}
	var meta raft.SnapshotMeta
	if err := json.Unmarshal(data, &meta); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", s.filePath(id, suffix), err)
	}
	return &meta, nil
}

func (s *Store) write(meta *raft.SnapshotMeta, suffix string) error {
	data, err := json.Marshal(meta)
	if err != nil {
		return err
	}
	return host.WriteFile(s.fs, s.filePath(meta.ID, suffix), data)
}

// ids are those of the files with a suffix, the newest first.
func (s *Store) ids(suffix string) ([]string, error) {
	names, err := s.fs.List(s.dir)
	if err != nil {
		return nil, err
	}
	var ids []string
	for _, n := range names {
		if id, ok := strings.CutSuffix(n, suffix); ok {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	slices.Reverse(ids)
	return ids, nil
}

// SaveMeta makes a promise durable and drops older ones.
func (s *Store) SaveMeta(meta *raft.SnapshotMeta) error {
	metas, err := s.List()
	if err != nil {
		return err
	}
	// One that was begun before rows came from another node: raft would go back to it.
	if newest := LastIndex(metas); meta.Index < newest {
		return fmt.Errorf("the snapshot at entry %d is older than the existing snapshot at entry %d", meta.Index, newest)
	}
	if err := s.write(meta, metaSuffix); err != nil {
		return err
	}
	ids, err := s.ids(metaSuffix)
	if err != nil {
		return err
	}
	for _, id := range ids[min(maxSnapshots, len(ids)):] {
		if err := s.remove(id, metaSuffix); err != nil {
			return err
		}
	}
	return nil
}

// LastIndex is the entry up to which a snapshot promises the rows to be durable.
func LastIndex(metas []*raft.SnapshotMeta) uint64 {
	if len(metas) == 0 {
		return 0
	}
	return metas[0].Index
}

// SingleNodeMeta is the promise from which raft goes on as the only node: that all up to an
// entry is here, and that nobody else is to be asked.
func SingleNodeMeta(node string, index, term uint64) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: ID(index, term), Index: index, Term: term, ConfigurationIndex: index,
		Configuration: raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(node), Address: raft.ServerAddress(node)}}}}
}

// Open implements raft.SnapshotStore: a stream that was received, for raft.FSM, or a
// new one of this node's rows for a follower.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := s.read(id, installSuffix)
	if err == nil {
		f, err := s.OpenStream(id)
		return meta, f, err
	}
	if meta, err = s.read(id, metaSuffix); err != nil {
		return nil, nil, err
	}
	if s.node.NewStream == nil {
		return nil, nil, errors.New("no snapshot source is configured")
	}
	stream, err := s.node.NewStream()
	if err != nil {
		return nil, nil, fmt.Errorf("create a snapshot for another node: %w", err)
	}
	if stream.Header.Applied < meta.Index {
		return nil, nil, errors.Join(fmt.Errorf("a snapshot covers entry %d, but the state store ends at %d", meta.Index, stream.Header.Applied), stream.Close())
	}
	meta.Size = stream.Size()
	return meta, stream, nil
}

// sink takes a promise, or a stream, from raft.
type sink struct {
	store    *Store
	meta     raft.SnapshotMeta
	receiver *receiver // nil: it is a promise
}

// ID implements raft.SnapshotSink.
func (s *sink) ID() string { return s.meta.ID }

// Write implements io.Writer: a part of a stream.
func (s *sink) Write(p []byte) (int, error) {
	if s.receiver == nil {
		err := s.store.node.Accept(s.meta.Index)
		if err != nil {
			return 0, err
		}
		if s.receiver, err = newReceiver(s.store, s.meta.ID); err != nil {
			return 0, err
		}
	}
	return s.receiver.Write(p)
}

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() error {
	if s.receiver == nil {
		return nil
	}
	return s.receiver.cancel()
}

// Close makes the promise, or the stream, durable.
func (s *sink) Close() error {
	if s.receiver == nil {
		return s.store.SaveMeta(&s.meta)
	}
	var err error
	if s.meta.Size, err = s.receiver.close(); err != nil {
		return errors.Join(err, s.receiver.cancel())
	}
	return s.store.write(&s.meta, installSuffix)
}

// Package snapshots implements Raft's snapshot store. [Store] holds the metadata of local snapshots, and snapshot
// streams received from other nodes until they are installed.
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

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// Store implements raft.SnapshotStore. A local snapshot copies no data. It is a small metadata file which records
// that the state store has been flushed up to an index. Raft does not restore it at startup
// (NoSnapshotRestoreOnStart), but continues from the state store.
//
// A follower that is too far behind receives a stream of the current state, which may include some entries after
// the snapshot's index. The follower skips those entries when they are replicated. It keeps the stream in a file
// until it is installed. The directory contains:
//
//	ID.json     snapshot metadata; ID consists of an index and a term
//	ID.rows     a received stream, possibly incomplete
//	ID.install  metadata of a complete stream, which becomes a snapshot once installed
//	tables/     tables built from the stream during installation
type Store struct {
	fs       host.FS
	streamFS vfs.FS // used for stream files
	dir      string
	node     Node
}

// Node holds the identity and callbacks of the node that owns a Store.
type Node struct {
	Cluster, Name string // only streams from Cluster are accepted

	// NewStream returns a stream of the current state for a follower.
	NewStream func() (*dump.Stream, error)

	// Accept returns an error if a received snapshot that ends at index must be refused.
	Accept func(index uint64) error

	// CopyBytes returns how much body data the node must copy out of its Raft log to install a snapshot that ends at
	// index and refers to the bodies that it holds.
	CopyBytes func(index uint64) (int64, error)
}

// New returns the snapshot store of a running node. Received streams are stored through streamFS, which may encrypt
// them.
func New(fsys host.FS, streamFS vfs.FS, dir string, node Node) *Store {
	return &Store{fs: fsys, streamFS: streamFS, dir: dir, node: node}
}

// NewOffline returns a store that can inspect dir and save metadata, but cannot send or receive streams.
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

// Create implements raft.SnapshotStore. Any data written to the sink is a stream from another node; a local
// snapshot writes none.
func (s *Store) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{store: s, meta: raft.SnapshotMeta{
		Version: version, ID: ID(index, term), Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex,
	}}, nil
}

// ID returns a snapshot ID. IDs sort lexically by index.
func ID(index, term uint64) string { return fmt.Sprintf("%020d-%d", index, term) }

// List implements raft.SnapshotStore. It returns the newest snapshot first.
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
			continue // removed since the directory was listed
		}
		if err != nil {
			return nil, err
		}
		out = append(out, meta)
	}
	return out, nil
}

// PendingInstalls returns the streams that were received completely but are not yet fully installed.
func (s *Store) PendingInstalls() ([]*raft.SnapshotMeta, error) { return s.list(installSuffix) }

// CountStreams returns the number of complete streams, and the number of stream files including partial ones.
func (s *Store) CountStreams() (complete, total int, err error) {
	streams, err := s.ids(streamSuffix)
	pending, werr := s.ids(installSuffix)
	return len(pending), len(streams), errors.Join(err, werr)
}

// OpenStream opens the file of a stream.
func (s *Store) OpenStream(id string) (vfs.File, error) {
	return s.streamFS.Open(s.filePath(id, streamSuffix))
}

// IsStream reports whether name is the name of a stream file.
func IsStream(name string) bool { return strings.HasSuffix(name, streamSuffix) }

// TablesDir returns the directory in which state store tables are built from a stream.
func (s *Store) TablesDir() string { return path.Join(s.dir, tablesDir) }

// RemoveTables removes TablesDir, including any tables left by a crash.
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

// ids returns the snapshot IDs of the files with the given suffix, newest first.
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

// SaveMeta durably stores a snapshot's metadata, and removes all but the newest maxSnapshots.
func (s *Store) SaveMeta(meta *raft.SnapshotMeta) error {
	metas, err := s.List()
	if err != nil {
		return err
	}
	// Reject a local snapshot that was started before a newer one was received. Raft would revert to it.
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

// LastIndex returns the index up to which the state store is durable according to metas, the result of List. It
// returns 0 if there is no snapshot.
func LastIndex(metas []*raft.SnapshotMeta) uint64 {
	if len(metas) == 0 {
		return 0
	}
	return metas[0].Index
}

// SingleNodeMeta returns snapshot metadata that makes Raft continue after index with node as the only member.
func SingleNodeMeta(node string, index, term uint64) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: ID(index, term), Index: index, Term: term, ConfigurationIndex: index,
		Configuration: raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(node), Address: raft.ServerAddress(node)}}}}
}

// Open implements raft.SnapshotStore. It returns either a received stream for raft.FSM to install, or a new stream
// of this node's state for a follower.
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

// sink implements raft.SnapshotSink for both local snapshots and received streams.
type sink struct {
	store    *Store
	meta     raft.SnapshotMeta
	receiver *receiver // nil for a local snapshot
}

// ID implements raft.SnapshotSink.
func (s *sink) ID() string { return s.meta.ID }

// Write implements io.Writer. It stores the next part of a received stream.
func (s *sink) Write(p []byte) (int, error) {
	if s.receiver == nil {
		err := s.store.node.Accept(s.meta.Index)
		if err != nil {
			return 0, err
		}
		if s.receiver, err = newReceiver(s.store, &s.meta); err != nil {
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

// Close makes the snapshot metadata and any received stream durable.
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

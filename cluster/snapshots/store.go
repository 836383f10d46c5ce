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
	fs   host.FS
	rows vfs.FS // for the files of streams
	dir  string
	node Node
}

// Node is what there is to know of the node that a store belongs to.
type Node struct {
	Cluster, Name string // whose rows are taken

	// Copy makes a copy of the rows for a follower.
	Copy func() (*dump.Stream, error)

	// Accept returns an error if a received snapshot that ends at index must be refused.
	Accept func(index uint64) error
}

// New are the snapshots of a node that serves. What it receives goes through rows, which may encrypt it.
func New(files host.FS, rows vfs.FS, dir string, node Node) *Store {
	return &Store{fs: files, rows: rows, dir: dir, node: node}
}

// In are those in a folder, for whoever only looks, or makes promises.
func In(files host.FS, dir string) *Store { return New(files, files, dir, Node{}) }

var _ raft.SnapshotStore = (*Store)(nil)

const (
	promiseSuffix = ".json"
	rowsSuffix    = ".rows"
	installSuffix = ".install"
	tablesDir     = "tables"
	maxPromise    = 1 << 20
	keepPromises  = 2
)

func (s *Store) name(id, suffix string) string { return path.Join(s.dir, id+suffix) }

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
func (s *Store) List() ([]*raft.SnapshotMeta, error) { return s.list(promiseSuffix) }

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

// Received are streams that are here as a whole, and not taken in to the end.
func (s *Store) Received() ([]*raft.SnapshotMeta, error) { return s.list(installSuffix) }

// Streams tells how many streams are here as a whole, and how many files with rows, which
// may be parts.
func (s *Store) Streams() (whole, parts int, err error) {
	rows, err := s.ids(rowsSuffix)
	waiting, werr := s.ids(installSuffix)
	return len(waiting), len(rows), errors.Join(err, werr)
}

// OpenRows opens the file of a stream.
func (s *Store) OpenRows(id string) (vfs.File, error) { return s.rows.Open(s.name(id, rowsSuffix)) }

// IsStream reports whether a file of the folder holds rows.
func IsStream(name string) bool { return strings.HasSuffix(name, rowsSuffix) }

// Tables is the folder in which tables are made of a stream.
func (s *Store) Tables() string { return path.Join(s.dir, tablesDir) }

// DropTables removes what a crash has left there.
func (s *Store) DropTables() error {
	if err := s.fs.RemoveAll(s.Tables()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *Store) read(id, suffix string) (*raft.SnapshotMeta, error) {
	data, err := host.ReadFile(s.fs, s.name(id, suffix), maxPromise)
	if err != nil {
		return nil, err
	}
	var meta raft.SnapshotMeta
	if err := json.Unmarshal(data, &meta); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", s.name(id, suffix), err)
	}
	return &meta, nil
}

func (s *Store) write(meta *raft.SnapshotMeta, suffix string) error {
	data, err := json.Marshal(meta)
	if err != nil {
		return err
	}
	return host.WriteFile(s.fs, s.name(meta.ID, suffix), data)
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

// Promise makes a promise durable and drops older ones.
func (s *Store) Promise(meta *raft.SnapshotMeta) error {
	metas, err := s.List()
	if err != nil {
		return err
	}
	// One that was begun before rows came from another node: raft would go back to it.
	if newest := Covered(metas); meta.Index < newest {
		return fmt.Errorf("the snapshot at entry %d is older than the existing snapshot at entry %d", meta.Index, newest)
	}
	if err := s.write(meta, promiseSuffix); err != nil {
		return err
	}
	ids, err := s.ids(promiseSuffix)
	if err != nil {
		return err
	}
	for _, id := range ids[min(keepPromises, len(ids)):] {
		if err := s.remove(id, promiseSuffix); err != nil {
			return err
		}
	}
	return nil
}

// Covered is the entry up to which a snapshot promises the rows to be durable.
func Covered(metas []*raft.SnapshotMeta) uint64 {
	if len(metas) == 0 {
		return 0
	}
	return metas[0].Index
}

// Alone is the promise from which raft goes on as the only node: that all up to an
// entry is here, and that nobody else is to be asked.
func Alone(node string, index, term uint64) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: ID(index, term), Index: index, Term: term, ConfigurationIndex: index,
		Configuration: raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(node), Address: raft.ServerAddress(node)}}}}
}

// Open implements raft.SnapshotStore: a stream that was received, for raft.FSM, or a
// new one of this node's rows for a follower.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := s.read(id, installSuffix)
	if err == nil {
		f, err := s.OpenRows(id)
		return meta, f, err
	}
	if meta, err = s.read(id, promiseSuffix); err != nil {
		return nil, nil, err
	}
	if s.node.Copy == nil {
		return nil, nil, errors.New("no snapshot source is configured")
	}
	rows, err := s.node.Copy()
	if err != nil {
		return nil, nil, fmt.Errorf("create a snapshot for another node: %w", err)
	}
	if rows.Header.Applied < meta.Index {
		return nil, nil, errors.Join(fmt.Errorf("a snapshot covers entry %d, but the state store ends at %d", meta.Index, rows.Header.Applied), rows.Close())
	}
	meta.Size = rows.Size()
	return meta, rows, nil
}

// sink takes a promise, or a stream, from raft.
type sink struct {
	store *Store
	meta  raft.SnapshotMeta
	rows  *receiver // nil: it is a promise
}

// ID implements raft.SnapshotSink.
func (s *sink) ID() string { return s.meta.ID }

// Write implements io.Writer: a part of a stream.
func (s *sink) Write(p []byte) (int, error) {
	if s.rows == nil {
		err := s.store.node.Accept(s.meta.Index)
		if err != nil {
			return 0, err
		}
		if s.rows, err = receive(s.store, s.meta.ID); err != nil {
			return 0, err
		}
	}
	return s.rows.Write(p)
}

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() error {
	if s.rows == nil {
		return nil
	}
	return s.rows.cancel()
}

// Close makes the promise, or the stream, durable.
func (s *sink) Close() error {
	if s.rows == nil {
		return s.store.Promise(&s.meta)
	}
	var err error
	if s.meta.Size, err = s.rows.close(); err != nil {
		return errors.Join(err, s.rows.cancel())
	}
	return s.store.write(&s.meta, installSuffix)
}

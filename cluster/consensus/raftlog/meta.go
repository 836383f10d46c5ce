package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/host"
	"bsmtpd/internal/kv"

	"github.com/hashicorp/raft-wal/types"
)

// metaFile implements raft-wal's MetaStore with a small file that is replaced as a whole. The file changes when a
// segment is created or sealed, and at elections.
type metaFile struct {
	fs      host.FS
	retrier *fulldisk.Retrier // nil disables retries
	name    string

	mu   sync.Mutex // guards meta; held while the file is written, which delays only writers
	meta walMeta
}

// walMeta is the content of the meta file: the segment list and Raft's stable store.
type walMeta struct {
	State  types.PersistentState `cbor:"1,keyasint"`
	Stable map[string][]byte     `cbor:"2,keyasint,omitempty"`
}

var _ types.MetaStore = (*metaFile)(nil)

const (
	metaFileName = "meta"
	maxMetaFile  = 1 << 20
)

// Load implements types.MetaStore. It fails if there are segments but no meta file, because raft-wal would delete
// the segments as leftovers.
func (m *metaFile) Load(dir string) (types.PersistentState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.name = path.Join(dir, metaFileName)
	data, err := host.ReadFile(m.fs, m.name, maxMetaFile)
	if errors.Is(err, fs.ErrNotExist) {
		names, err := m.fs.List(dir)
		if err != nil {
			return types.PersistentState{}, err
		}
		if slices.ContainsFunc(names, func(n string) bool { return strings.HasSuffix(n, Suffix) }) {
			return types.PersistentState{}, fmt.Errorf("%s is missing, although log segments exist; restore the whole data directory from a backup, or move it aside and rejoin the cluster", m.name)
		}
		m.meta = walMeta{Stable: map[string][]byte{}}
		return m.meta.State, nil
	}
	if err != nil {
		return types.PersistentState{}, err
	}
	var meta walMeta
	if data, err = stripChecksum(data); err == nil {
		err = kv.Decode(data, &meta)
	}
	if err != nil {
		return types.PersistentState{}, fmt.Errorf("%s is damaged: %w; restore the whole data directory from a backup, or move it aside and rejoin the cluster", m.name, err)
	}
	if meta.Stable == nil {
		meta.Stable = map[string][]byte{}
	}
	m.meta = meta
	return meta.State, nil
}

// sealed returns the sealed segments, oldest first, and the total number of segments.
func (m *metaFile) sealed() (sealed []types.SegmentInfo, total int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.meta.State.Segments {
		if !s.SealTime.IsZero() {
			sealed = append(sealed, s)
		}
	}
	return sealed, len(m.meta.State.Segments)
}

func (m *metaFile) tail() (s types.SegmentInfo, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if segs := m.meta.State.Segments; len(segs) > 0 && segs[len(segs)-1].SealTime.IsZero() {
		return segs[len(segs)-1], true
	}
	return s, false
}

// CommitState implements types.MetaStore.
func (m *metaFile) CommitState(s types.PersistentState) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.meta.State = s
	return m.write()
}

// checksumTag precedes the CRC-32C at the end of the meta file.
const checksumTag = "crc:"

func appendChecksum(data []byte) []byte {
	return binary.BigEndian.AppendUint32(append(data, checksumTag...), crc32.Checksum(data, castagnoli))
}

// stripChecksum verifies and removes the checksum at the end of data. Data in the older format, which has no
// checksum, is returned unchanged.
func stripChecksum(data []byte) ([]byte, error) {
	off := len(data) - len(checksumTag) - 4
	if off < 0 || string(data[off:off+len(checksumTag)]) != checksumTag {
		return data, nil
	}
	if crc32.Checksum(data[:off], castagnoli) != binary.BigEndian.Uint32(data[len(data)-4:]) {
		return nil, errors.New("checksum mismatch")
	}
	return data[:off], nil
}

// GetStable implements types.MetaStore.
func (m *metaFile) GetStable(key []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.meta.Stable[string(key)]), nil
}

// SetStable implements types.MetaStore.
func (m *metaFile) SetStable(key, value []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.meta.Stable[string(key)] = slices.Clone(value)
	return m.write()
}

func (m *metaFile) write() error {
	return m.retrier.Retry("the Raft log's meta file", func() error { return host.WriteFile(m.fs, m.name, appendChecksum(kv.Encode(m.meta))) })
}

// Close implements io.Closer.
func (m *metaFile) Close() error { return nil }

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"
	"sync"
	"time"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The sync marker file records the last log index that was synced. The log alone cannot show this. A last batch
// with a wrong checksum may be a torn write that was never acknowledged, or an acknowledged batch that was damaged
// later. Likewise, a lost newest segment is indistinguishable from a segment that was never created.
//
// The marker is written after each sync of the log, so after a process crash it is in the page cache and exact. It
// is synced markerSyncInterval later, so after a power failure it may lag by that interval. This hides damage only
// if the end of the log is corrupted at the same moment. A marker record is:
//
//	8 bytes  sequence number of the write, big-endian
//	8 bytes  log index
//	4 bytes  CRC-32C of the preceding 16 bytes
//
// The file has three slots for records, each in its own sector and page. While one slot is being synced, another is
// written and the third is durable.
const (
	markerName         = "synced"
	markerSlots        = 3
	markerStride       = 4096
	markerLen          = 20
	markerSyncInterval = time.Second
)

// syncMarker writes the sync marker file.
type syncMarker struct {
	fs   host.FS
	name string
	f    vfs.File
	wake chan struct{} // capacity 1; signals an unsynced write
	fail func(error)

	mu    sync.Mutex // guards the fields below and serializes writes; only writers wait for it
	seq   uint64
	slot  int64
	index uint64
}

// readMarker returns the last index known to have been synced, or 0 if it is unknown. problem is set if the marker
// file is missing or damaged.
func readMarker(fsys host.FS, dir string) (index uint64, problem string, err error) {
	name := path.Join(dir, markerName)
	data, err := host.ReadFile(fsys, name, markerSlots*markerStride)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, name + " is missing, so damage to the newest entries cannot be detected", nil
	}
	if err != nil {
		return 0, "", err
	}
	_, index, validSlots := latestMarker(data)
	if validSlots == 0 {
		return 0, name + " is damaged, so damage to the newest entries cannot be detected", nil
	}
	return index, "", nil
}

// latestMarker returns the newest record in a marker file and the number of valid slots.
func latestMarker(data []byte) (seq, index uint64, validSlots int) {
	for off := 0; off+markerLen <= len(data); off += markerStride {
		b := data[off : off+markerLen]
		if binary.BigEndian.Uint32(b[16:]) != crc32.Checksum(b[:16], castagnoli) {
			continue
		}
		validSlots++
		if n := binary.BigEndian.Uint64(b); n >= seq {
			seq, index = n, binary.BigEndian.Uint64(b[8:])
		}
	}
	return seq, index, validSlots
}

// openMarker opens the marker file for writing. It recreates the file if it is missing or invalid, or does not
// record index.
func openMarker(fsys host.FS, dir string, index uint64, fail func(error)) (*syncMarker, error) {
	name := path.Join(dir, markerName)
	m := &syncMarker{fs: fsys, name: name, wake: make(chan struct{}, 1), fail: fail}
	data, err := host.ReadFile(fsys, name, markerSlots*markerStride)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	seq, last, validSlots := latestMarker(data)
	m.seq = seq
	if validSlots == 0 || last != index || len(data) != markerSlots*markerStride {
		data = make([]byte, markerSlots*markerStride)
		m.seq++
		copy(data, encodeMarker(m.seq, index))
		if err := host.WriteFile(fsys, name, data); err != nil {
			return nil, err
		}
	}
	m.index = index
	for slot := range int64(markerSlots) { // do not overwrite the newest record
		if binary.BigEndian.Uint64(data[slot*markerStride:]) == m.seq {
			m.slot = (slot + 1) % markerSlots
		}
	}
	m.f, err = fsys.OpenReadWrite(name, writeCategory)
	return m, err
}

func encodeMarker(seq, index uint64) []byte {
	b := binary.BigEndian.AppendUint64(nil, seq)
	b = binary.BigEndian.AppendUint64(b, index)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// record writes, without syncing the marker, that the log is synced up to index.
func (m *syncMarker) record(index uint64) {
	m.mu.Lock()
	m.seq++
	m.index = index
	_, err := m.f.WriteAt(encodeMarker(m.seq, index), m.slot*markerStride)
	m.mu.Unlock()
	if err != nil {
		m.fail(err)
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// rewind durably lowers the marker to index. It must be called before the log's tail is truncated.
func (m *syncMarker) rewind(index uint64) error {
	m.mu.Lock()
	prev := m.index
	m.mu.Unlock()
	if index >= prev {
		return nil
	}
	m.record(index)
	return m.f.SyncData()
}

// run syncs the marker markerSyncInterval after a write, until stop is closed.
func (m *syncMarker) run(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-m.wake:
		}
		timer := time.NewTimer(markerSyncInterval)
		select {
		case <-stop:
			timer.Stop()
			return
		case <-timer.C:
		}
		m.mu.Lock()
		m.slot = (m.slot + 1) % markerSlots
		m.mu.Unlock()
		if err := errors.Join(m.f.SyncData(), m.checkExists()); err != nil {
			m.fail(err)
			return
		}
	}
}

// checkExists returns an error if the marker file's path no longer exists. Writes and fsyncs still succeed on open
// files that were removed or moved, so acknowledged entries would be silently lost at the next start.
func (m *syncMarker) checkExists() error {
	if _, err := m.fs.Stat(m.name); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s no longer exists: the data directory was removed, moved or unmounted while the node was running; restore it before the next start", m.name)
	}
	return nil
}

// Close implements io.Closer.
func (m *syncMarker) Close() error { return m.f.Close() }

var _ io.Closer = (*syncMarker)(nil)

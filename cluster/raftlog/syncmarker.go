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

// The mark says which entry of the log was synced last. The log alone cannot: a
// last batch whose checksum is wrong may be one that the power did not let be
// completed, of which nobody was told, or one that was acknowledged and damaged
// since. Also a newest segment that is gone looks like one that was never begun.
//
// It is written after each sync of the log, so it stands in the kernel's memory
// when the process dies and is exact then. It is synced markerSyncInterval later, so a power
// cut costs what was synced in that time; only where the disk also damages the end
// of the log in that same moment is the mark too late to tell.
//
//	8 bytes  number of this writing, big-endian
//	8 bytes  the entry
//	4 bytes  CRC-32C of the 16 bytes before
//
// The file has several places for that, each in a sector and a page of its own.
// While one is synced another is written, and a third is durable.
const (
	markerName         = "synced"
	markerSlots        = 3
	markerStride       = 4096
	markerLen          = 20
	markerSyncInterval = time.Second
)

// syncMarker is the open file.
type syncMarker struct {
	fs   host.FS
	name string
	f    vfs.File
	wake chan struct{} // 1 deep: something was written
	fail func(error)

	mu    sync.Mutex // guards the rest, and writing, which nobody else waits for
	seq   uint64
	slot  int64
	index uint64
}

// readMarker gives the last entry that is known to have been synced; 0 if it is not
// known. wrong says what is wrong with the file.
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

// latestMarker gives what was written last, and in how many places something stands.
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

// openMarker opens the file for writing, and makes it anew where it says nothing.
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
	for slot := range int64(markerSlots) { // not over the one that counts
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

// record writes down that the log is synced up to an entry.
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

// rewind is for a log whose end is about to be cut off: durable when it returns.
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

// run makes what was noted durable every now and then until stop is closed.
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

// checkExists is an error once the file cannot be found by its name. Files that were removed
// or moved away take writes and fsyncs as before, and what was acknowledged with
// them would be lost at the next start without a word.
func (m *syncMarker) checkExists() error {
	if _, err := m.fs.Stat(m.name); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s no longer exists: the data directory was removed, moved or unmounted while the node was running; restore it before the next start", m.name)
	}
	return nil
}

// Close implements io.Closer.
func (m *syncMarker) Close() error { return m.f.Close() }

var _ io.Closer = (*syncMarker)(nil)

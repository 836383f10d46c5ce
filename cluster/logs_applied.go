package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	appliedBytes = 8 + 8 + 4 // index, term and CRC-32, big-endian
	appliedSync  = time.Second
)

// appliedFile keeps the position of the last applied entry across a crash. The state store is flushed
// rarely and Raft does not store its commit index, so without this file a restarted node would take
// committed entries for uncommitted ones, and let a diverged leader overwrite them.
//
// The file is only a lower bound, so failures to write it are ignored.
type appliedFile struct {
	position atomic.Pointer[standing]
	file     vfs.File      // nil if the node has no peers
	dirty    chan struct{} // 1 deep
}

func encodeApplied(s standing) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, appliedBytes), s.Index)
	b = binary.BigEndian.AppendUint64(b, s.Term)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// decodeApplied returns the zero position for damaged data.
func decodeApplied(b []byte) standing {
	if len(b) != appliedBytes || binary.BigEndian.Uint32(b[16:]) != crc32.ChecksumIEEE(b[:16]) {
		return standing{}
	}
	return standing{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

// openApplied reads the position from the file and the newest snapshot.
func (n *memory) openApplied() error {
	a := &n.applied
	a.dirty = make(chan struct{}, 1)
	metas, err := n.snaps.List()
	if err != nil || n.opts.Listen == "" || n.opts.offline {
		return err
	}
	if len(metas) > 0 {
		a.advance(standing{metas[0].Index, metas[0].Term})
	}
	name := path.Join(n.opts.Dir, datadir.AppliedName)
	data, err := host.ReadFile(n.host.FS, name, appliedBytes)
	a.advance(decodeApplied(data))
	missing := errors.Is(err, fs.ErrNotExist)
	if a.file, err = n.host.FS.OpenReadWrite(name, vfs.WriteCategoryUnspecified); err != nil {
		a.file = nil
	} else if missing {
		err = host.SyncDir(n.host.FS, n.opts.Dir)
	}
	if err != nil {
		n.log.Warn("divergence may go unnoticed after a crash of this node", "error", fmt.Errorf("open %s: %w", name, err))
	}
	return nil
}

func (a *appliedFile) load() standing {
	if s := a.position.Load(); s != nil {
		return *s
	}
	return standing{}
}

// advance records a committed entry. Only one goroutine may call it.
func (a *appliedFile) advance(s standing) {
	if s.Index <= a.load().Index {
		return
	}
	a.position.Store(&s)
	if a.file == nil {
		return
	}
	a.file.WriteAt(encodeApplied(s), 0)
	select {
	case a.dirty <- struct{}{}:
	default:
	}
}

// syncAppliedLoop syncs the file at most appliedSync after each change.
func (n *memory) syncAppliedLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.applied.dirty:
		}
		if host.Sleep(n.ctx, appliedSync) == nil {
			n.applied.file.SyncData()
		}
	}
}

func (a *appliedFile) close() {
	if a.file != nil {
		a.file.Close()
	}
}

package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// maxScanned bounds the segments whose entry positions a Salvager keeps in memory.
const maxScanned = 4

// Salvager reads what is readable of a damaged log and of its retained segments. It needs neither
// the meta file nor the index of a segment, and changes nothing.
type Salvager struct {
	// First and Last are the bounds of the log, or 0 if it is empty. Last includes
	// entries that are known to have been synced but are gone.
	First, Last uint64

	// Missing means that there is no trace of the log, not even of an empty one.
	Missing bool

	fs       host.FS
	keys     *atrest.Keys
	segments []segmentFile // sorted by first index
	scanned  []*segmentCheck
}

// segmentFile identifies a segment and the directory that contains it.
type segmentFile struct {
	dir  string
	info types.SegmentInfo
}

// NewSalvager lists the segments in the log's directory, and those in retainedDir.
func NewSalvager(fsys host.FS, keys *atrest.Keys, logDir, retainedDir string) (*Salvager, error) {
	s := &Salvager{fs: fsys, keys: keys}
	log, err := listSegments(fsys, logDir)
	retained, rerr := listSegments(fsys, retainedDir)
	if err = errors.Join(err, rerr); err != nil {
		return nil, err
	}
	// After a crash the directory may still hold segments that have left the log.
	meta := metaFile{fs: fsys}
	if state, err := meta.Load(logDir); err == nil && len(state.Segments) > 0 {
		log = nil
		for _, info := range state.Segments {
			log = append(log, segmentFile{logDir, info})
		}
	}
	_, err = fsys.Stat(path.Join(logDir, metaFileName))
	s.Missing = len(log) == 0 && err != nil
	s.segments = slices.Concat(retained, log)
	slices.SortStableFunc(s.segments, bySegmentOrder)
	if len(log) > 0 {
		s.First, s.Last = log[0].info.MinIndex, log[len(log)-1].info.BaseIndex-1
		s.Last = max(s.Last, s.scan(log[len(log)-1]).last)
	}
	synced, _, _ := readMarker(fsys, logDir) // 0 if it cannot be read
	if s.Last = max(s.Last, synced); s.Last == 0 {
		s.First = 0
	}
	return s, nil
}

func bySegmentOrder(a, b segmentFile) int {
	return cmp.Or(cmp.Compare(a.info.BaseIndex, b.info.BaseIndex), cmp.Compare(a.info.ID, b.info.ID))
}

func listSegments(fsys host.FS, dir string) (segs []segmentFile, err error) {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, name := range names {
		info := types.SegmentInfo{Codec: wal.CodecBinaryV1}
		if _, err := fmt.Sscanf(name, "%d-%x"+Suffix, &info.BaseIndex, &info.ID); err == nil && info.BaseIndex > 0 && segment.FileName(info) == name {
			info.MinIndex = info.BaseIndex
			segs = append(segs, segmentFile{dir, info})
		}
	}
	slices.SortFunc(segs, bySegmentOrder)
	return segs, nil
}

func (s *Salvager) scan(f segmentFile) *segmentCheck {
	name := path.Join(f.dir, segment.FileName(f.info))
	if i := slices.IndexFunc(s.scanned, func(c *segmentCheck) bool { return path.Join(f.dir, c.name) == name }); i >= 0 {
		return s.scanned[i]
	}
	c := checkSegment(s.fs, s.keys, f.dir, f.info, 0, true)
	if c.cipher == nil && c.failure == "" && len(c.unverified) > 0 { // the segment has no valid batch
		if file, err := s.fs.Open(name); err == nil {
			if header, err := readHeader(file); err == nil {
				c.cipher, _ = cipherFromHeader(s.keys, header, f.info)
			}
			file.Close()
		}
	}
	s.scanned = append(s.scanned[max(0, len(s.scanned)-maxScanned+1):], &c)
	return &c
}

// Entry reads an entry whose batch has the right checksum.
func (s *Salvager) Entry(index uint64, dst *raft.Log) error { return s.read(index, dst, false) }

// GetLog also reads an entry of a damaged batch. It is for bodies, which have their own checksum.
func (s *Salvager) GetLog(index uint64, dst *raft.Log) error { return s.read(index, dst, true) }

func (s *Salvager) read(index uint64, dst *raft.Log, allowUnverified bool) error {
	next, _ := slices.BinarySearchFunc(s.segments, index, func(f segmentFile, index uint64) int {
		return cmp.Or(cmp.Compare(f.info.BaseIndex, index), -1)
	})
	if next == 0 {
		return raft.ErrLogNotFound
	}
	f := s.segments[next-1]
	c := s.scan(f)
	if i, found := slices.BinarySearchFunc(c.positions, index, func(p entryPos, index uint64) int { return cmp.Compare(p.index, index) }); found {
		return c.readEntry(s.fs, f.dir, c.positions[i], dst)
	}
	if i := slices.IndexFunc(c.unverified, func(p entryPos) bool { return p.index == index }); allowUnverified && i >= 0 {
		return c.readEntry(s.fs, f.dir, c.unverified[i], dst)
	}
	return raft.ErrLogNotFound
}

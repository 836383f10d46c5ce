package repository

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"math"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// An index is a byte stream with one entry for each body chunk, in key order. An entry consists of these uvarints:
//
//	body ID, minus that of the previous entry
//	chunk number
//	length of the data
//	CRC-32C of the data
//	1 + position of the pack in chunkIndex.Packs, or 0 for a lost chunk
//	offset in the pack, exclusive-or the end of the previous entry's record, so 0 if the two are adjacent
//	size of the record
const entryFields = 7

// chunkIndex describes a stored index.
type chunkIndex struct {
	Chunks int64       `json:"chunks"`
	Parts  []part      `json:"parts"`
	Packs  []*packInfo `json:"packs"` // the packs that the entries refer to
}

// packInfo describes a pack of body chunks.
type packInfo struct {
	part
	Created mail.Time `json:"created"`
	Data    int64     `json:"data"` // total size of its records
	Live    int64     `json:"live"` // total size of the records that this index refers to
}

// entry is the location of one chunk.
type entry struct {
	dump.ChunkRef
	pack *packInfo // nil if the chunk is lost
	loc  pack.Location
}

func (e entry) packEntry() pack.Entry { return pack.Entry{Name: e.Key(), Location: e.loc, Len: e.Len} }

// compareChunks orders chunks like their keys.
func compareChunks(a, b dump.ChunkRef) int {
	return cmp.Or(cmp.Compare(a.Body, b.Body), cmp.Compare(a.N, b.N))
}

// indexWriter stores an index.
type indexWriter struct {
	out     blockWriter
	packs   []*packInfo
	live    []int64 // for each of packs
	numbers map[pack.ID]int
	prev    entry
	buf     []byte

	chunks, bodies, bytes, lost int64
}

func newIndexWriter(ctx context.Context, out *uploader) *indexWriter {
	return &indexWriter{out: blockWriter{ctx: ctx, out: out, dir: indexDir}, numbers: map[pack.ID]int{}}
}

// add appends an entry, which must follow the previous one in key order.
func (w *indexWriter) add(e entry) error {
	number := 0
	if e.pack == nil {
		w.lost++
	} else {
		if number = w.numbers[e.pack.Pack.ID]; number == 0 {
			w.packs, w.live = append(w.packs, e.pack), append(w.live, 0)
			number = len(w.packs)
			w.numbers[e.pack.Pack.ID] = number
		}
		w.live[number-1] += int64(e.loc.Size)
	}
	if w.chunks == 0 || e.Body != w.prev.Body {
		w.bodies++
	}
	w.chunks++
	w.bytes += int64(e.Len)
	w.buf = appendEntry(w.buf[:0], e, w.prev, number)
	w.prev = e
	_, err := w.out.Write(w.buf)
	return err
}

func appendEntry(b []byte, e, prev entry, packNumber int) []byte {
	for _, field := range [entryFields]uint64{uint64(e.Body - prev.Body), uint64(e.N), uint64(e.Len), uint64(e.Checksum),
		uint64(packNumber), uint64(e.loc.Offset ^ (prev.loc.Offset + prev.loc.Size)), uint64(e.loc.Size)} {
		b = binary.AppendUvarint(b, field)
	}
	return b
}

// flush stores the entries so far, and returns their index. All their packs must be finished.
func (w *indexWriter) flush() (chunkIndex, error) {
	err := w.out.flush()
	index := chunkIndex{Chunks: w.chunks, Parts: w.out.parts}
	for i, p := range w.packs {
		info := *p
		info.Live = w.live[i]
		index.Packs = append(index.Packs, &info)
	}
	return index, err
}

// indexReader reads the entries of an index.
type indexReader struct {
	in    *bufio.Reader
	index chunkIndex
	read  int64
	entry entry // the current entry
}

func (r *Repository) openIndex(ctx context.Context, index chunkIndex, key *pack.Key) *indexReader {
	return &indexReader{in: bufio.NewReader(&blockReader{ctx: ctx, repo: r, key: key, dir: indexDir, parts: index.Parts}), index: index}
}

// next advances to the next entry, and reports whether there is one.
func (r *indexReader) next() (bool, error) {
	b, err := r.in.Peek(entryFields * binary.MaxVarintLen64)
	if err != nil && err != io.EOF {
		return false, err
	}
	if len(b) == 0 && r.read == r.index.Chunks {
		return false, nil
	}
	e, size := decodeEntry(b, r.entry, r.index.Packs)
	if size == 0 || r.read >= r.index.Chunks || r.read > 0 && compareChunks(r.entry.ChunkRef, e.ChunkRef) >= 0 {
		return false, mail.Failf(mail.Broken, "the index is invalid after entry %d of %d", r.read, r.index.Chunks)
	}
	r.entry = e
	r.read++
	_, err = r.in.Discard(size)
	return true, err
}

// each calls visit for each remaining entry.
func (r *indexReader) each(visit func(entry) error) error {
	for {
		more, err := r.next()
		if !more || err != nil {
			return err
		}
		if err := visit(r.entry); err != nil {
			return err
		}
	}
}

// decodeEntry decodes the entry at the start of b. size is 0 if it is invalid.
func decodeEntry(b []byte, prev entry, packs []*packInfo) (e entry, size int) {
	limits := [entryFields]uint64{math.MaxUint64, math.MaxInt32, pack.MaxChunkSize, math.MaxUint32, uint64(len(packs)), math.MaxUint32, pack.MaxSize}
	var f [entryFields]uint64
	for i := range f {
		var n int
		if f[i], n = binary.Uvarint(b[size:]); n <= 0 || f[i] > limits[i] {
			return entry{}, 0
		}
		size += n
	}
	e.ChunkRef = dump.ChunkRef{Body: prev.Body + body.ID(f[0]), N: int(f[1]), Len: int(f[2]), Checksum: uint32(f[3]), HasChecksum: true}
	if f[4] > 0 {
		e.pack = packs[f[4]-1]
	}
	e.loc = pack.Location{Offset: uint32(f[5]) ^ (prev.loc.Offset + prev.loc.Size), Size: uint32(f[6])}
	return e, size
}

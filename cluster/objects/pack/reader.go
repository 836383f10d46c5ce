package pack

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"bsmtpd/host/objstore"
)

// maxGap is the largest run of unwanted bytes that ReadMany reads to save a request. In total a request reads no more
// unwanted than wanted bytes.
const maxGap = 256 << 10

// Reader reads the chunks of a stored pack. It is safe for concurrent use.
type Reader struct {
	store  objstore.Store
	object string
	sealer sealer
}

// NewReader returns a Reader for the pack id, which is stored under the name object. With a key, the Reader rejects
// unencrypted records.
func NewReader(s objstore.Store, object string, id ID, key *Key) *Reader {
	return &Reader{store: s, object: object, sealer: newSealer(id, key)}
}

// Read returns one chunk, with one request.
func (r *Reader) Read(ctx context.Context, name []byte, loc Location) (data []byte, err error) {
	err = r.ReadMany(ctx, []Entry{{Name: name, Location: loc}}, func(_ int, chunk []byte, err error) error {
		data = chunk
		return err
	})
	return data, err
}

// ReadMany reads chunks, with one request for each run of neighbors. It calls fn for each entry in offset order, with
// the entry's index and its data, which fn may keep. If the chunk is damaged or the pack is missing, fn receives an
// ErrCorrupt or objstore.ErrNotFound error instead. Any other error, and any error from fn, ends the call.
func (r *Reader) ReadMany(ctx context.Context, entries []Entry, fn func(i int, data []byte, err error) error) error {
	order := make([]int, len(entries))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(entries[a].Offset, entries[b].Offset) })
	for len(order) > 0 {
		var err error
		n := 1
		if first := entries[order[0]]; first.Valid() {
			n = runLength(entries, order)
			err = r.readRun(ctx, entries, order[:n], fn)
		} else {
			err = fn(order[0], nil, r.errorAt(first.Offset, corrupt("invalid location of %d bytes", first.Size)))
		}
		if err != nil {
			return err
		}
		order = order[n:]
	}
	return nil
}

// Valid reports whether a record can have this location.
func (l Location) Valid() bool {
	return l.Size >= recordOverhead && l.Size <= maxRecordSize && l.end() <= MaxSize
}

// runLength returns how many of the leading entries in order share a request.
func runLength(entries []Entry, order []int) int {
	last := entries[order[0]]
	surplus := int64(last.Size) // wanted bytes minus unwanted bytes
	for n, i := range order[1:] {
		next := entries[i]
		gap := int64(next.Offset) - last.end()
		surplus += int64(next.Size) - gap
		if !next.Valid() || gap < 0 || gap > maxGap || surplus < 0 {
			return n + 1
		}
		last = next
	}
	return len(order)
}

// readRun streams one range of the pack, so that only one record is in memory at a time.
func (r *Reader) readRun(ctx context.Context, entries []Entry, run []int, fn func(int, []byte, error) error) error {
	position := int64(entries[run[0]].Offset)
	body, readErr := r.store.Get(ctx, r.object, position, entries[run[len(run)-1]].end()-position)
	if readErr == nil {
		defer body.Close()
	}
	var d decompressor
	for _, i := range run {
		e := entries[i]
		var data []byte
		if readErr == nil {
			data, readErr = readRecord(body, int64(e.Offset)-position, e.Size)
			position = e.end()
		}
		err := readErr
		switch err {
		case nil:
			data, err = r.sealer.open(&d, data, e.Name, e.Offset)
			err = r.errorAt(e.Offset, err)
		case io.EOF, io.ErrUnexpectedEOF:
			err = r.errorAt(e.Offset, corrupt("the pack is truncated"))
		}
		if err == nil || errors.Is(err, ErrCorrupt) || errors.Is(err, objstore.ErrNotFound) {
			err = fn(i, data, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func readRecord(body io.Reader, skip int64, size uint32) ([]byte, error) {
	if _, err := io.CopyN(io.Discard, body, skip); err != nil {
		return nil, err
	}
	record := make([]byte, size)
	if _, err := io.ReadFull(body, record); err != nil {
		return nil, err
	}
	return record, nil
}

func (r *Reader) errorAt(offset uint32, err error) error {
	if err == nil {
		return nil
	}
	location := fmt.Sprintf("%s at offset %d: ", r.object, offset)
	if e, ok := err.(*CorruptError); ok {
		return &CorruptError{Location: location, Detail: e.Detail}
	}
	return fmt.Errorf("%s%w", location, err)
}

// Contents returns the table of contents, in offset order. size is the size of the stored pack.
func (r *Reader) Contents(ctx context.Context, size int64) ([]Entry, error) {
	if err := checkSize(size); err != nil {
		return nil, fmt.Errorf("%s: %w", r.object, err)
	}
	var trailer [trailerSize]byte
	end := uint32(size - trailerSize)
	if err := objstore.ReadAt(ctx, r.store, r.object, trailer[:], int64(end)); errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, r.errorAt(end, corrupt("the pack is truncated"))
	} else if err != nil {
		return nil, err
	}
	offset := binary.BigEndian.Uint32(trailer[:])
	contents, err := r.Read(ctx, nil, Location{Offset: offset, Size: end - min(offset, end)})
	if err != nil {
		return nil, err
	}
	entries, err := parseContents(contents, offset)
	return entries, r.errorAt(offset, err)
}

// parseContents decodes a table of contents whose records must end at the offset end.
func parseContents(b []byte, end uint32) ([]Entry, error) {
	var entries []Entry
	offset := uint32(headerSize)
	for len(b) > 0 {
		n := int(b[0])
		if n == 0 || len(b) < entrySize+n || len(entries) == MaxChunks {
			break
		}
		loc := Location{Offset: offset, Size: binary.BigEndian.Uint32(b[1+n:])}
		length := binary.BigEndian.Uint32(b[5+n:])
		if !loc.Valid() || length > MaxChunkSize {
			break
		}
		entries = append(entries, Entry{Name: b[1 : 1+n : 1+n], Location: loc, Len: int(length)})
		offset, b = offset+loc.Size, b[entrySize+n:]
	}
	if len(b) > 0 || offset != end {
		return nil, corrupt("invalid table of contents")
	}
	return entries, nil
}

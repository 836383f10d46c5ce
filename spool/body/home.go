package body

import (
	"bytes"
	"encoding/binary"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bringing chunks home is what happens before a part of the log goes: what is still
// needed of its entries is written into the rows. It is no command, for each replica
// cuts its own log when it likes. The caller asks for a part (Strays), fills in the
// bytes from the log, and writes them (BringHome) until there is no more.
//
// A chunk whose row holds a Place is a stray. Almost all are the first and only one
// of a body, and the body's ID says in which entry that came: they are found by
// their keys. Later chunks of large bodies came in later entries and have a row each
// below laterPrefix, by entry.

// Stray is a chunk that has to be brought home, or a row below laterPrefix of one
// that does not have to any more.
type Stray struct {
	Body  ID
	N     int
	Place Place
	Gone  bool // nobody needs it, or it is at home: only the row below laterPrefix goes

	// Bytes is filled in by the caller; nil: it cannot be read, and its row stays
	// as it is, so that whoever wants it hears so.
	Bytes []byte
}

// Strays is a part of what has to be brought home.
type Strays struct {
	Chunks []Stray
	Done   uint64 // the first chunks of entries up to this one are among them, or were before
	More   bool   // there are others
}

// maxStrays bounds one part, beside its bytes.
const maxStrays = 4096

// Strays gives the chunks in entries of the log behind one and up to another, about
// maxBytes of them or a little more. done is that of the part before, or 0. What it gave
// must have been brought home.
func (r Reader) Strays(behind, through, done uint64, maxBytes int) (found Strays, err error) {
	bytes := 0
	full := func() bool { return bytes >= maxBytes || len(found.Chunks) >= maxStrays }
	found.Done = max(behind, done)
	for c := range r.firsts(found.Done, through, &err) {
		// A part ends with an entry, for that is what Done can say.
		if full() && c.Place.Index != found.Done {
			found.More = true
			return found, nil
		}
		found.Done = c.Place.Index
		found.Chunks = append(found.Chunks, c)
		bytes += int(c.Place.Len)
	}
	if err != nil {
		return found, err
	}
	found.Done = through
	for c := range r.laters(behind, through, &err) { // their rows go when they are brought home
		if full() {
			found.More = true
			return found, nil
		}
		found.Chunks = append(found.Chunks, c)
		bytes += int(c.Place.Len)
	}
	return found, err
}

// Waiting is how many bytes of chunks stand in entries of the log behind one and up to
// another.
func (r Reader) Waiting(behind, through uint64) (bytes int64, err error) {
	for c := range r.firsts(behind, through, &err) {
		bytes += int64(c.Place.Len)
	}
	if err != nil {
		return 0, err
	}
	for c := range r.laters(behind, through, &err) {
		if !c.Gone {
			bytes += int64(c.Place.Len)
		}
	}
	return bytes, err
}

// firsts are the first chunks of bodies that came in those entries.
func (r Reader) firsts(behind, through uint64, err *error) iter.Seq[Stray] {
	return func(yield func(Stray) bool) {
		lower, upper := chunkKey(ID(mail.NewID(behind+1, 0)), 0), chunkKey(ID(mail.NewID(through+1, 0)), 0)
		for k, v := range r.R.Scan(lower, upper, err) {
			id, n, ok := cutChunkKey(k)
			if !ok || n != 0 {
				continue
			}
			if _, at, placed, derr := decodeChunk(v); derr == nil && placed && !yield(Stray{Body: id, Place: at}) {
				return
			}
		}
	}
}

// laters are the later chunks that came in those entries, by their rows below
// laterPrefix.
func (r Reader) laters(behind, through uint64, err *error) iter.Seq[Stray] {
	return func(yield func(Stray) bool) {
		for k := range r.R.Scan(u64([]byte(laterPrefix), behind+1), u64([]byte(laterPrefix), through+1), err) {
			c, ok := cutLaterKey(k)
			if !ok {
				continue
			}
			v, gerr := r.R.Get(chunkKey(c.Body, c.N))
			if gerr != nil {
				*err = gerr
				return
			}
			_, at, placed, derr := decodeChunk(v)
			if c.Gone = derr != nil || !placed || at.Index != c.Place.Index; !c.Gone {
				c.Place = at
			}
			if !yield(c) {
				return
			}
		}
	}
}

// BringHome writes chunks into their rows. Those that have left the spool since
// they were read stay away.
func BringHome(tx kv.Tx, s Strays) error {
	for _, c := range s.Chunks {
		if c.N > 0 {
			if err := tx.Delete(laterKey(c.Place.Index, c.Body, c.N)); err != nil {
				return err
			}
		}
		if c.Gone || c.Bytes == nil {
			continue
		}
		key := chunkKey(c.Body, c.N)
		v, err := tx.Get(key)
		if err != nil {
			return err
		}
		if !bytes.Equal(v, c.Place.encode()) {
			continue
		}
		if err := tx.Set(key, chunkRow(c.Bytes)); err != nil {
			return err
		}
	}
	return nil
}

func cutChunkKey(k []byte) (id ID, n int, ok bool) {
	k = k[len(chunkPrefix):]
	if len(k) != 8+4 {
		return 0, 0, false
	}
	return ID(binary.BigEndian.Uint64(k)), int(binary.BigEndian.Uint32(k[8:])), true
}

func cutLaterKey(k []byte) (s Stray, ok bool) {
	k = k[len(laterPrefix):]
	if len(k) != 8+8+4 {
		return s, false
	}
	s.Place.Index = binary.BigEndian.Uint64(k)
	s.Body = ID(binary.BigEndian.Uint64(k[8:]))
	s.N = int(binary.BigEndian.Uint32(k[16:]))
	return s, true
}

// Rows that another replica is sent whole have no place in its log: Placed and HomeRow
// are for whoever sends and takes them (cluster/dump).

// Placed reports whether a row is that of a chunk which stands in the log, and where.
func Placed(key, value []byte) (Place, bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return Place{}, false
	}
	_, at, placed, err := decodeChunk(value)
	return at, placed && err == nil
}

// HomeChunk is what the row of a chunk holds that is at home; ok false: it is no such
// row.
func HomeChunk(key, value []byte) (chunk []byte, ok bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return nil, false
	}
	chunk, _, placed, err := decodeChunk(value)
	return chunk, !placed && err == nil && len(value) > 0
}

// HomeRow is the row of a chunk that is at home. It has one byte more than the chunk.
func HomeRow(chunk []byte) []byte { return chunkRow(chunk) }

// PlaceBytes is the length of the row of a chunk that stands in the log.
const PlaceBytes = placeLen

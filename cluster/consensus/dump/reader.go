package dump

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Reader parses a stream. The records are not verified until Each or Import has returned without an error.
type Reader struct {
	Header Header

	// OnRef is called for each reference to an omitted chunk, in key order with the records. If it is nil, a stream
	// of FormatRefs is refused.
	OnRef func(ChunkRef) error

	r   *bufio.Reader
	sum hash.Hash

	key, value []byte // the current record
	isRef      bool   // the current record is a reference
	prevKey    []byte
	Records    uint64
	LostChunks uint64 // records that represent unreadable chunks
	bytes      int64
}

// Open reads and checks the header of a stream.
func Open(r io.Reader) (*Reader, error) {
	in := &Reader{r: bufio.NewReaderSize(r, 256<<10), sum: sha256.New()}
	prefix := make([]byte, len(magic))
	if err := in.readFull(prefix); err != nil || string(prefix) != magic {
		return nil, errors.Join(DamageErrorf("unrecognized file format"), ignoreEOF(err))
	}
	length, err := in.readUvarint(maxHeaderBytes)
	if err != nil {
		return nil, err
	}
	header := make([]byte, length)
	if err := in.readFull(header); err != nil {
		return nil, err
	}
	if err := kv.Decode(header, &in.Header); err != nil {
		return nil, DamageErrorf("its header is invalid or from a newer build: %s", err)
	}
	return in, in.Header.check()
}

// ignoreEOF returns nil for an EOF error, and err otherwise.
func ignoreEOF(err error) error {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

// readFull fills b and adds it to the checksum.
func (in *Reader) readFull(b []byte) error {
	if _, err := io.ReadFull(in.r, b); err != nil {
		if e := ignoreEOF(err); e != nil {
			return fmt.Errorf("read the backup or snapshot: %w", e)
		}
		return DamageErrorf("it ends after record %d", in.Records)
	}
	in.sum.Write(b)
	return nil
}

func (in *Reader) readUvarint(limit uint64) (uint64, error) {
	var b [1]byte
	n := uint64(0)
	for shift := 0; shift < 64; shift += 7 {
		if err := in.readFull(b[:]); err != nil {
			return 0, err
		}
		if n |= uint64(b[0]&0x7f) << shift; b[0] < 0x80 {
			if n > limit {
				break
			}
			return n, nil
		}
	}
	return 0, DamageErrorf("a length after record %d exceeds %d", in.Records, limit)
}

// Each calls put for every record in key order, and then verifies the trailer. The slices are valid only until put
// returns.
func (in *Reader) Each(put func(key, value []byte) error) error {
	if in.Header.Format == FormatRefs && in.OnRef == nil {
		return mail.Fail(mail.Denied, "this is a state without message bodies, not a complete backup")
	}
	for {
		more, err := in.next()
		if err != nil {
			return err
		}
		if !more {
			return in.readTrailer()
		}
		if in.isRef {
			err = in.putRef()
		} else {
			err = put(in.key, in.value)
		}
		if err != nil {
			return err
		}
	}
}

func (in *Reader) putRef() error {
	ref, ok := decodeRef(in.key, in.value)
	if !ok {
		return DamageErrorf("record %d (%q) is not a valid reference to a body", in.Records, in.key)
	}
	return in.OnRef(ref)
}

func (in *Reader) next() (more bool, err error) {
	var kind [1]byte
	if err := in.readFull(kind[:]); err != nil {
		return false, err
	}
	if kind[0] == kindEnd {
		return false, nil
	}
	in.isRef = kind[0] == kindRef && in.Header.Format == FormatRefs
	if kind[0] != kindRecord && kind[0] != kindLost && !in.isRef {
		return false, DamageErrorf("invalid record type after record %d", in.Records)
	}
	klen, err := in.readUvarint(maxKeyBytes)
	if err != nil {
		return false, err
	}
	vlen, err := in.readUvarint(maxValueBytes)
	if err != nil {
		return false, err
	}
	in.prevKey, in.key = in.key, in.prevKey
	if in.key, err = in.read(in.key, klen); err != nil {
		return false, err
	}
	if in.value, err = in.read(in.value, vlen); err != nil {
		return false, err
	}
	in.Records++
	in.bytes += recordBytes(len(in.key), len(in.value))
	if bytes.Compare(in.key, in.prevKey) <= 0 || in.Header.excludes(in.key) {
		return false, DamageErrorf("record %d (%q) is out of order or unexpected", in.Records, in.key)
	}
	if kind[0] == kindLost {
		in.LostChunks++
		in.value = in.value[:min(len(in.value), body.LogPosBytes)]
	}
	return true, nil
}

// read reads n bytes into b. It grows b only as data arrives.
func (in *Reader) read(b []byte, n uint64) ([]byte, error) {
	const step = 1 << 20
	b = b[:0]
	for uint64(len(b)) < n {
		off, more := len(b), int(min(step, n-uint64(len(b))))
		if need := off + more; need > cap(b) {
			b = append(make([]byte, 0, max(need, 2*cap(b))), b...)
		}
		b = b[:off+more]
		if err := in.readFull(b[off:]); err != nil {
			return b, err
		}
	}
	return b, nil
}

// readTrailer verifies the record count, size and checksum, and that no data follows.
func (in *Reader) readTrailer() error {
	var n [8]byte
	if err := in.readFull(n[:]); err != nil {
		return err
	}
	want := in.sum.Sum(nil)
	got := make([]byte, len(want))
	if err := in.readFull(got); err != nil {
		return err
	}
	switch {
	case !bytes.Equal(got, want):
		return DamageErrorf("checksum mismatch")
	case binary.BigEndian.Uint64(n[:]) != in.Records, in.bytes != in.Header.Bytes:
		return DamageErrorf("found %d records and %d bytes, expected %d and %d", in.Records, in.bytes, binary.BigEndian.Uint64(n[:]), in.Header.Bytes)
	}
	if _, err := in.r.ReadByte(); err == nil {
		return DamageErrorf("unexpected data after its end")
	} else if e := ignoreEOF(err); e != nil {
		return fmt.Errorf("read the backup or snapshot: %w", e)
	}
	return nil
}

// Import is like Each, but merges in the records that the stream omits, in key order. These are the receiver's
// node-local records and, for legacyFormat, the local-part index, which is rebuilt from the preceding account
// records.
func (in *Reader) Import(local iter.Seq2[[]byte, []byte], put func(key, value []byte) error) error {
	var localParts directory.LocalPartIndexer
	pending := []struct {
		prefix  string
		records iter.Seq2[[]byte, []byte]
	}{
		{directory.LocalPartPrefix, func(yield func(k, v []byte) bool) { localParts.Records()(yield) }},
		{spool.LocalPrefix, local},
	}
	flushBefore := func(key string) error {
		for ; len(pending) > 0 && pending[0].prefix < key; pending = pending[1:] {
			for k, v := range pending[0].records {
				if err := put(k, v); err != nil {
					return err
				}
			}
		}
		return nil
	}
	err := in.Each(func(k, v []byte) error {
		if in.Header.Format == legacyFormat {
			localParts.Add(k, v)
		}
		if err := flushBefore(string(k)); err != nil {
			return err
		}
		return put(k, v)
	})
	if err != nil {
		return err
	}
	return flushBefore("\xff")
}

// Info summarizes what has been read.
func (in *Reader) Info() Info {
	return in.Header.info(in.Records, int64(len(in.Header.Encode()))+in.bytes+trailerBytes, in.LostChunks)
}

// Check reads and verifies a whole stream, and returns its summary.
func Check(r io.Reader) (Info, error) {
	in, err := Open(r)
	if err != nil {
		return Info{}, err
	}
	if err := in.Each(func(_, _ []byte) error { return nil }); err != nil {
		return Info{}, err
	}
	return in.Info(), nil
}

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
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Reader reads a stream. What it gives is not to be believed before each has
// returned without an error.
type Reader struct {
	Head Head

	r   *bufio.Reader
	sum hash.Hash

	key, value []byte // of the row that was read last
	last       []byte // the key before
	Rows       uint64
	Lost       uint64 // of them chunks that could not be read
	bytes      int64
}

// Open reads the head.
func Open(r io.Reader) (*Reader, error) {
	in := &Reader{r: bufio.NewReaderSize(r, 256<<10), sum: sha256.New()}
	begin := make([]byte, len(magic))
	if err := in.full(begin); err != nil || string(begin) != magic {
		return nil, errors.Join(Damaged("unrecognized file format"), notEOF(err))
	}
	length, err := in.uvarint(maxHead)
	if err != nil {
		return nil, err
	}
	head := make([]byte, length)
	if err := in.full(head); err != nil {
		return nil, err
	}
	if err := kv.Decode(head, &in.Head); err != nil {
		return nil, Damaged("its header is invalid or from a newer build: %s", err)
	}
	return in, in.Head.check()
}

// notEOF is err where it is more than an end.
func notEOF(err error) error {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

// full reads exactly so many bytes.
func (in *Reader) full(b []byte) error {
	if _, err := io.ReadFull(in.r, b); err != nil {
		if e := notEOF(err); e != nil {
			return fmt.Errorf("read the backup or snapshot: %w", e)
		}
		return Damaged("it ends after record %d", in.Rows)
	}
	in.sum.Write(b)
	return nil
}

func (in *Reader) uvarint(most uint64) (uint64, error) {
	var b [1]byte
	n := uint64(0)
	for shift := 0; shift < 64; shift += 7 {
		if err := in.full(b[:]); err != nil {
			return 0, err
		}
		if n |= uint64(b[0]&0x7f) << shift; b[0] < 0x80 {
			if n > most {
				break
			}
			return n, nil
		}
	}
	return 0, Damaged("a length after record %d exceeds %d", in.Rows, most)
}

// Each gives each row to put, in order of keys. Its slices are good until put
// returns.
func (in *Reader) Each(put func(key, value []byte) error) error {
	for {
		more, err := in.next()
		if err != nil {
			return err
		}
		if !more {
			return in.end()
		}
		if err := put(in.key, in.value); err != nil {
			return err
		}
	}
}

func (in *Reader) next() (more bool, err error) {
	var kind [1]byte
	if err := in.full(kind[:]); err != nil {
		return false, err
	}
	if kind[0] == kindEnd {
		return false, nil
	}
	if kind[0] != kindRow && kind[0] != kindLost {
		return false, Damaged("invalid record type after record %d", in.Rows)
	}
	klen, err := in.uvarint(maxKey)
	if err != nil {
		return false, err
	}
	vlen, err := in.uvarint(maxValue)
	if err != nil {
		return false, err
	}
	in.last, in.key = in.key, in.last
	if in.key, err = in.read(in.key, klen); err != nil {
		return false, err
	}
	if in.value, err = in.read(in.value, vlen); err != nil {
		return false, err
	}
	in.Rows++
	in.bytes += recordBytes(len(in.key), len(in.value))
	if bytes.Compare(in.key, in.last) <= 0 || in.Head.leaves(in.key) {
		return false, Damaged("record %d (%q) is out of order or unexpected", in.Rows, in.key)
	}
	if kind[0] == kindLost {
		in.Lost++
		in.value = in.value[:min(len(in.value), body.LogPosBytes)]
	}
	return true, nil
}

// read reads n bytes into b, taking memory for them as they come.
func (in *Reader) read(b []byte, n uint64) ([]byte, error) {
	const step = 1 << 20
	b = b[:0]
	for uint64(len(b)) < n {
		at, more := len(b), int(min(step, n-uint64(len(b))))
		if need := at + more; need > cap(b) {
			b = append(make([]byte, 0, max(need, 2*cap(b))), b...)
		}
		b = b[:at+more]
		if err := in.full(b[at:]); err != nil {
			return b, err
		}
	}
	return b, nil
}

// end reads the trailer.
func (in *Reader) end() error {
	var n [8]byte
	if err := in.full(n[:]); err != nil {
		return err
	}
	want := in.sum.Sum(nil)
	got := make([]byte, len(want))
	if err := in.full(got); err != nil {
		return err
	}
	switch {
	case !bytes.Equal(got, want):
		return Damaged("checksum mismatch")
	case binary.BigEndian.Uint64(n[:]) != in.Rows, in.bytes != in.Head.Bytes:
		return Damaged("found %d records and %d bytes, expected %d and %d", in.Rows, in.bytes, binary.BigEndian.Uint64(n[:]), in.Head.Bytes)
	}
	if _, err := in.r.ReadByte(); err == nil {
		return Damaged("unexpected data after its end")
	} else if e := notEOF(err); e != nil {
		return fmt.Errorf("read the backup or snapshot: %w", e)
	}
	return nil
}

// Take gives the rows of a stream in order, with those that it leaves out: own, which are
// those of whoever takes it, and in a stream of the former format the rows of local parts,
// which follow from the accounts before them.
func (in *Reader) Take(own iter.Seq2[[]byte, []byte], put func(key, value []byte) error) error {
	var locals directory.LocalPartIndexer
	more := []struct {
		at   string
		rows iter.Seq2[[]byte, []byte]
	}{
		{directory.LocalPartPrefix, func(yield func(k, v []byte) bool) { locals.Records()(yield) }},
		{spool.LocalPrefix, own},
	}
	until := func(key string) error {
		for ; len(more) > 0 && more[0].at < key; more = more[1:] {
			for k, v := range more[0].rows {
				if err := put(k, v); err != nil {
					return err
				}
			}
		}
		return nil
	}
	err := in.Each(func(k, v []byte) error {
		if in.Head.Format == former {
			locals.Add(k, v)
		}
		if err := until(string(k)); err != nil {
			return err
		}
		return put(k, v)
	})
	if err != nil {
		return err
	}
	return until("\xff")
}

// Info says what was read.
func (in *Reader) Info() Info {
	return in.Head.info(in.Rows, int64(len(in.Head.Encode()))+in.bytes+trailerBytes, in.Lost)
}

// Check reads a whole stream, and says what is in it or wrong with it.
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

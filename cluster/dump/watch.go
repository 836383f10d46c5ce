package dump

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"bsmtpd/internal/kv"
)

// Watch looks at a stream that goes by.
type Watch struct {
	head func(Head) error // is told the head, and may refuse the stream for it

	begin []byte // what came before the head was whole
	known bool   // it was
	sum   hash.Hash
	tail  []byte // the last bytes, which may be the checksum
	size  int64
}

func NewWatch(head func(Head) error) *Watch {
	return &Watch{head: head, sum: sha256.New()}
}

// See looks at the next bytes.
func (w *Watch) See(p []byte) error {
	if !w.known {
		w.begin = append(w.begin, p[:min(len(p), len(magic)+maxHead+binary.MaxVarintLen64)]...)
		var err error
		if w.known, err = w.look(); err != nil {
			return err
		}
		if w.known {
			w.begin = nil
		}
	}
	w.size += int64(len(p))
	w.tail = append(w.tail, p...)
	if more := len(w.tail) - sha256.Size; more > 0 {
		w.sum.Write(w.tail[:more])
		w.tail = append(w.tail[:0], w.tail[more:]...)
	}
	return nil
}

// look reads the head, as soon as it is there.
func (w *Watch) look() (done bool, err error) {
	rest, ok := bytes.CutPrefix(w.begin, []byte(magic))
	if !ok {
		if bytes.HasPrefix([]byte(magic), w.begin) {
			return false, nil
		}
		return false, Damaged("unrecognized file format")
	}
	n, width := binary.Uvarint(rest)
	switch {
	case width < 0, n > maxHead:
		return false, Damaged("its header is too long")
	case width == 0, uint64(len(rest)-width) < n:
		return false, nil
	}
	var head Head
	if err := kv.Decode(rest[width:uint64(width)+n], &head); err != nil {
		return false, Damaged("its header is invalid or from a newer build: %s", err)
	}
	if err := head.check(); err != nil {
		return false, err
	}
	return true, w.head(head)
}

// End says how long the stream was, if it was what was sent.
func (w *Watch) End() (size int64, err error) {
	switch {
	case !w.known, w.size < trailerBytes:
		err = Damaged("its header is incomplete")
	case !bytes.Equal(w.tail, w.sum.Sum(nil)):
		err = Damaged("checksum mismatch")
	}
	return w.size, err
}

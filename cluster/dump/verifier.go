package dump

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"bsmtpd/internal/kv"
)

// Verifier looks at a stream that goes by.
type Verifier struct {
	onHeader func(Header) error // is told the head, and may refuse the stream for it

	prefix       []byte // what came before the head was whole
	headerParsed bool   // it was
	sum          hash.Hash
	tail         []byte // the last bytes, which may be the checksum
	size         int64
}

func NewVerifier(onHeader func(Header) error) *Verifier {
	return &Verifier{onHeader: onHeader, sum: sha256.New()}
}

// Update looks at the next bytes.
func (v *Verifier) Update(p []byte) error {
	if !v.headerParsed {
		v.prefix = append(v.prefix, p[:min(len(p), len(magic)+maxHeaderBytes+binary.MaxVarintLen64)]...)
		var err error
		if v.headerParsed, err = v.parseHeader(); err != nil {
			return err
		}
		if v.headerParsed {
			v.prefix = nil
		}
	}
	v.size += int64(len(p))
	v.tail = append(v.tail, p...)
	if excess := len(v.tail) - sha256.Size; excess > 0 {
		v.sum.Write(v.tail[:excess])
		v.tail = append(v.tail[:0], v.tail[excess:]...)
	}
	return nil
}

// parseHeader reads the head, as soon as it is there.
func (v *Verifier) parseHeader() (done bool, err error) {
	rest, ok := bytes.CutPrefix(v.prefix, []byte(magic))
	if !ok {
		if bytes.HasPrefix([]byte(magic), v.prefix) {
			return false, nil
		}
		return false, DamageErrorf("unrecognized file format")
	}
	n, width := binary.Uvarint(rest)
	switch {
	case width < 0, n > maxHeaderBytes:
		return false, DamageErrorf("its header is too long")
	case width == 0, uint64(len(rest)-width) < n:
		return false, nil
	}
	var header Header
	if err := kv.Decode(rest[width:uint64(width)+n], &header); err != nil {
		return false, DamageErrorf("its header is invalid or from a newer build: %s", err)
	}
	if err := header.check(); err != nil {
		return false, err
	}
	return true, v.onHeader(header)
}

// Finish says how long the stream was, if it was what was sent.
func (v *Verifier) Finish() (size int64, err error) {
	switch {
	case !v.headerParsed, v.size < trailerBytes:
		err = DamageErrorf("its header is incomplete")
	case !bytes.Equal(v.tail, v.sum.Sum(nil)):
		err = DamageErrorf("checksum mismatch")
	}
	return v.size, err
}

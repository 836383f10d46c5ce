package dump

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"bsmtpd/internal/kv"
)

// Verifier checks the header and checksum of a stream incrementally, without parsing the records.
type Verifier struct {
	onHeader func(Header) error // called with the header; an error rejects the stream

	prefix       []byte // buffered input until the header is complete
	headerParsed bool
	sum          hash.Hash
	tail         []byte // the last bytes, which may be the checksum
	size         int64
}

// NewVerifier returns a Verifier that calls onHeader as soon as the header is complete. An error from onHeader
// rejects the stream.
func NewVerifier(onHeader func(Header) error) *Verifier {
	return &Verifier{onHeader: onHeader, sum: sha256.New()}
}

// Update processes the next bytes of the stream.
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

// parseHeader parses and checks the header, and reports whether it is complete.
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

// Finish verifies the checksum and returns the size of the stream.
func (v *Verifier) Finish() (size int64, err error) {
	switch {
	case !v.headerParsed, v.size < trailerBytes:
		err = DamageErrorf("its header is incomplete")
	case !bytes.Equal(v.tail, v.sum.Sum(nil)):
		err = DamageErrorf("checksum mismatch")
	}
	return v.size, err
}

package attachment

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// oidSignedData is the type of what is signed, and may have its content with it (RFC 5652, 5.1).
const oidSignedData = "\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x07\x02"

// isSignedData reports whether a file is one of S/MIME that is signed, such as smime.p7m.
func isSignedData(head []byte) bool {
	return len(head) > 0 && head[0] == tagSequence && bytes.Contains(head[:min(len(head), 20)], []byte(oidSignedData))
}

// Tags of ASN.1 (X.690, 8).
const (
	tagEnd                    = 0x00
	tagOctetString            = 0x04
	tagConstructedOctetString = 0x24 // several pieces of one string
	tagOID                    = 0x06
	tagSequence               = 0x30
	tagContext0               = 0xA0
)

// signedContent is the mail that somebody has signed; nil: it is elsewhere.
func signedContent(r io.Reader) (io.Reader, error) {
	b := &berReader{r: bufio.NewReader(r)}
	// The sequences around it, its type, a version, names of digests, and the content's own type.
	for _, step := range []struct{ descend bool }{{true}, {false}, {true}, {true}, {false}, {false}, {true}, {false}} {
		_, length, err := b.readHeader()
		if err == nil && !step.descend {
			err = b.skip(length, 0)
		}
		if err != nil {
			return nil, err
		}
	}
	tag, _, err := b.readHeader()
	if err != nil || tag != tagContext0 {
		return nil, err
	}
	return b, nil
}

// berReader reads what is encoded as BER or DER, and as a reader the strings that follow.
type berReader struct {
	r         *bufio.Reader
	remaining int // bytes of this string
}

// readHeader reads what stands before a value. length below 0: it has an end instead.
func (b *berReader) readHeader() (tag byte, length int, err error) {
	if tag, err = b.r.ReadByte(); err != nil {
		return 0, 0, err
	}
	c, err := b.r.ReadByte()
	if err != nil || c < 0x80 {
		return tag, int(c), err
	}
	if c == 0x80 {
		return tag, -1, nil
	}
	if c > 0x84 {
		return 0, 0, errors.New("ASN.1 value too long")
	}
	for range c & 0x7F {
		if c, err = b.r.ReadByte(); err != nil {
			return 0, 0, err
		}
		length = length<<8 | int(c)
	}
	return tag, length, nil
}

// skip skips a value whose head was read.
func (b *berReader) skip(length, depth int) error {
	if length >= 0 {
		_, err := b.r.Discard(length)
		return err
	}
	for depth < 20 {
		tag, length, err := b.readHeader()
		if err != nil || tag == tagEnd {
			return err
		}
		if err := b.skip(length, depth+1); err != nil {
			return err
		}
	}
	return errors.New("ASN.1 values nested too deeply")
}

func (b *berReader) Read(p []byte) (int, error) {
	for b.remaining == 0 {
		tag, length, err := b.readHeader()
		switch {
		case err != nil:
			return 0, err
		case tag == tagOctetString && length >= 0:
			b.remaining = length
		case tag != tagConstructedOctetString && tag != tagEnd: // certificates
			return 0, io.EOF
		}
	}
	n, err := b.r.Read(p[:min(len(p), b.remaining)])
	b.remaining -= n
	return n, err
}

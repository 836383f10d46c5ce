package pack

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
)

const verifyBufferSize = 256 << 10

func checkSize(size int64) error {
	if size < int64(headerSize+recordOverhead+trailerSize) || size > MaxSize {
		return corrupt("invalid size of %d bytes", size)
	}
	return nil
}

// Verify reads a whole pack and checks its ID, size and checksum. It needs no key. Damage is reported as ErrCorrupt,
// and an error from r is returned as is. [Reader.ReadMany] or [Intact] then finds the affected chunks.
func Verify(r io.Reader, id ID, size int64) error {
	if err := checkSize(size); err != nil {
		return err
	}
	// The polynomial differs from that of the records. With the same one, all valid records of a given size would
	// contribute the same value, and a misplaced record would go unnoticed.
	sum := crc32.NewIEEE()
	var header [headerSize]byte
	var stored [checksumSize]byte
	_, err := io.ReadFull(io.TeeReader(r, sum), header[:])
	if err == nil {
		_, err = io.CopyBuffer(sum, io.LimitReader(r, size-int64(headerSize+checksumSize)), make([]byte, verifyBufferSize))
	}
	if err == nil {
		_, err = io.ReadFull(r, stored[:])
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return corrupt("shorter than %d bytes", size)
	}
	if err != nil {
		return err
	}
	switch _, err := io.ReadFull(r, make([]byte, 1)); {
	case err == nil:
		return corrupt("longer than %d bytes", size)
	case err != io.EOF:
		return err
	case sum.Sum32() != binary.BigEndian.Uint32(stored[:]):
		return corrupt("checksum mismatch")
	case bytes.HasPrefix(header[:], []byte(magic)) && header[len(magic)] > version:
		return ErrVersion
	case !bytes.Equal(header[:], appendHeader(nil, id)):
		return corrupt("the object is not pack %s", id)
	}
	return nil
}

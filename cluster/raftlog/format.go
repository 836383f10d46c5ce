package raftlog

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"bsmtpd/cluster/atrest"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// The form of a segment is raft-wal's: a header, then frames. Numbers are little-endian.
//
//	8 bytes  magic
//	8 bytes  the first entry
//	8 bytes  the number of the segment
//	8 bytes  1: in clear. Or 1 byte 2, 3 bytes that tell its data key from others, and 4 of that key's number
//
// Entries that were written and synced together are a batch: frames of entries, at the end of the
// segment one with the places of all of them, and a commit frame with the checksum
// of the batch (that of the first batch is over the file's header, too). Where the end
// of the log is cut off in the middle of the newest segment, that ends with a batch of
// its own for the places, and the meta file names an earlier entry as its last.
//
//	1 byte   type, 0 where nothing was written yet
//	3 bytes  0
//	4 bytes  length of what follows; in a commit frame the CRC-32C, nothing follows
//	         what follows, with zeros up to a multiple of 8 bytes
//
// An entry is
//
//	uvarint  index; term; type
//	uvarint  length of the data, and the data
//	uvarint  length of the extensions, and those
//	         the time, as time.Time writes it
//
// Nobody gives raft extensions, so they are this file's own and no reader gets them: first the counter with
// which encrypted data begin, then zeros that let a large batch end with a block of the disk.
//
// Data are encrypted by AES-CTR and not sealed: one damaged byte would make all messages of an entry
// unreadable, where it spoils one now. Checksums find damage as they do in clear.
const (
	segmentHeaderLen = 32
	segmentMagic     = 0x58eb6b0d
	encryptedFormat  = 2
	frameHeaderLen   = 8
	offsetLen        = 4
	maxFrame         = segment.MaxEntrySize
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// paddedLen is how much room so many bytes take behind the header of their frame.
func paddedLen(n int64) int64 { return (n + frameHeaderLen - 1) &^ (frameHeaderLen - 1) }

// segmentCipher is what the data in one segment are encrypted with.
type segmentCipher struct {
	keyID  uint32       // number of the data key; 0: they are in clear
	block  cipher.Block // nil then
	header []byte       // of the segment
}

func newSegmentCipher(keys *atrest.Keys, keyID uint32, info types.SegmentInfo) (*segmentCipher, error) {
	b := binary.LittleEndian.AppendUint64(nil, segmentMagic)
	b = binary.LittleEndian.AppendUint64(b, info.BaseIndex)
	b = binary.LittleEndian.AppendUint64(b, info.ID)
	if keyID == 0 {
		return &segmentCipher{header: binary.LittleEndian.AppendUint64(b, info.Codec)}, nil
	}
	secret, err := keys.Derive(keyID, "log", b)
	if err != nil {
		return nil, err
	}
	keyCheck, err := keys.Derive(keyID, "log header", b)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(secret[:])
	b = append(append(b, encryptedFormat), keyCheck[:3]...)
	return &segmentCipher{keyID, block, binary.LittleEndian.AppendUint32(b, keyID)}, err
}

// ErrHeader says that no entry of a segment is read, though all may be whole.
var ErrHeader = errors.New("its header is damaged, or it belongs to another log")

// cipherFromHeader is the lock of a segment that has such a header.
func cipherFromHeader(keys *atrest.Keys, header [segmentHeaderLen]byte, info types.SegmentInfo) (*segmentCipher, error) {
	keyID := uint32(0)
	if header[24] == encryptedFormat {
		keyID = binary.LittleEndian.Uint32(header[28:])
	}
	c, err := newSegmentCipher(keys, keyID, info)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrHeader, err)
	case !bytes.Equal(c.header, header[:]):
		return nil, ErrHeader
	}
	return c, nil
}

// counterLen is how much of the extensions is the counter.
func (c *segmentCipher) counterLen() int {
	if c.block == nil {
		return 0
	}
	return aes.BlockSize
}

var errEntry = errors.New("the entry cannot be decoded")

// decrypt makes of an entry as it stands in the file what raft-wal decodes: in clear, and without extensions.
// It uses the same memory.
func (c *segmentCipher) decrypt(entry []byte) ([]byte, error) {
	rest := entry
	for range 3 {
		_, n := binary.Uvarint(rest)
		if n <= 0 {
			return nil, errEntry
		}
		rest = rest[n:]
	}
	data, rest, ok := cutBytes(rest)
	extensions, timestamp, extOK := cutBytes(rest)
	if !ok || !extOK || len(extensions) < c.counterLen() {
		return nil, errEntry
	}
	if c.block != nil {
		cipher.NewCTR(c.block, extensions[:aes.BlockSize]).XORKeyStream(data, data)
	}
	return append(append(entry[:len(entry)-len(rest)], 0), timestamp...), nil
}

func cutBytes(b []byte) (field, rest []byte, ok bool) {
	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)-used) {
		return nil, nil, false
	}
	return b[used:][:n], b[used:][n:], true
}

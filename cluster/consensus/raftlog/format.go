package raftlog

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"

	"bsmtpd/cluster/disk/atrest"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// Segments use raft-wal's format: a header followed by frames. Integers are little-endian. The header is:
//
//	8 bytes  magic
//	8 bytes  first index
//	8 bytes  segment ID
//	8 bytes  unencrypted: 1; encrypted: 2 (1 byte), key check value (3 bytes), data key ID (4 bytes)
//
// Entries that were written and synced together form a batch. A batch consists of entry frames and a commit frame
// that holds the batch's checksum. The checksum of the first batch also covers the header. The last batch of a
// sealed segment has an index frame, with the offsets of all entries, before its commit frame. If the log's tail is
// truncated within the newest segment, that segment ends with an index-only batch, and the meta file records an
// earlier entry as its last. A frame is:
//
//	1 byte   type; 0 in unwritten space
//	3 bytes  0
//	4 bytes  payload length; in a commit frame, which has no payload, the CRC-32C
//	         payload, zero-padded to a multiple of 8 bytes
//
// An entry is:
//
//	uvarint  index; term; type
//	uvarint  data length, followed by the data
//	uvarint  extensions length, followed by the extensions
//	         timestamp, from time.Time.MarshalBinary
//
// bsmtpd passes no extensions to Raft, so this package uses that field and hides it from readers. It holds the
// initial counter of encrypted data, followed by zeros that align the end of a large batch with a disk block.
//
// Data is encrypted with AES-CTR, without authentication. With authentication, one damaged byte would make all
// messages in an entry unreadable instead of one. Checksums detect damage as they do in unencrypted segments.
const (
	segmentHeaderLen = 32
	segmentMagic     = 0x58eb6b0d
	encryptedFormat  = 2
	frameHeaderLen   = 8
	offsetLen        = 4
	maxFrame         = segment.MaxEntrySize
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// paddedLen returns the size of an n-byte frame payload including its padding.
func paddedLen(n int64) int64 { return (n + frameHeaderLen - 1) &^ (frameHeaderLen - 1) }

// segmentCipher encrypts and decrypts the entry data of one segment.
type segmentCipher struct {
	keyID  uint32       // data key ID; 0 if the segment is unencrypted
	block  cipher.Block // nil if the segment is unencrypted
	header []byte       // the encoded segment header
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

// ErrHeader reports an invalid segment header. None of the segment's entries is read, although they may be intact.
var ErrHeader = errors.New("its header is damaged, or it belongs to another log")

// cipherFromHeader verifies a segment's header and returns the cipher that it specifies.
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

// counterLen returns the length of the CTR counter in an entry's extensions, or 0 if the segment is unencrypted.
func (c *segmentCipher) counterLen() int {
	if c.block == nil {
		return 0
	}
	return aes.BlockSize
}

var errEntry = errors.New("the entry cannot be decoded")

// decrypt converts a stored entry, in place, to the form that raft-wal decodes: plaintext without extensions.
func (c *segmentCipher) decrypt(entry []byte) ([]byte, error) {
	data, rest, ok := cutData(entry)
	extensions, timestamp, extOK := cutBytes(rest)
	if !ok || !extOK || len(extensions) < c.counterLen() {
		return nil, errEntry
	}
	if c.block != nil {
		cipher.NewCTR(c.block, extensions[:aes.BlockSize]).XORKeyStream(data, data)
	}
	return append(append(entry[:len(entry)-len(rest)], 0), timestamp...), nil
}

// decryptPart decrypts p, which starts at offset in the data of an entry with the given initial counter.
func (c *segmentCipher) decryptPart(counter []byte, offset int64, p []byte) {
	low, carry := bits.Add64(binary.BigEndian.Uint64(counter[8:]), uint64(offset/aes.BlockSize), 0)
	block := binary.BigEndian.AppendUint64(nil, binary.BigEndian.Uint64(counter)+carry)
	block = binary.BigEndian.AppendUint64(block, low)
	stream := cipher.NewCTR(c.block, block)
	skipped := block[:offset%aes.BlockSize]
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(p, p)
}

// cutData returns the data of an encoded entry, and the fields that follow it.
func cutData(entry []byte) (data, rest []byte, ok bool) {
	for range 3 { // index, term and type
		_, n := binary.Uvarint(entry)
		if n <= 0 {
			return nil, nil, false
		}
		entry = entry[n:]
	}
	return cutBytes(entry)
}

func cutBytes(b []byte) (field, rest []byte, ok bool) {
	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)-used) {
		return nil, nil, false
	}
	return b[used:][:n], b[used:][n:], true
}

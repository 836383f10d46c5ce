package pack

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

const (
	recordHeaderSize = 4 + 1 + 4
	tagSize          = 16
	recordOverhead   = recordHeaderSize + tagSize + checksumSize
	maxRecordSize    = MaxChunkSize + recordOverhead
)

// Flags of a record.
const (
	flagZstd      = 1 << 0
	flagEncrypted = 1 << 1
	knownFlags    = flagZstd | flagEncrypted
)

// sealer encodes and decodes the records of one pack.
type sealer struct {
	id   ID
	aead cipher.AEAD // nil without a key
}

func newSealer(id ID, key *Key) sealer {
	if key == nil {
		return sealer{id: id}
	}
	derived := must(hkdf.Key(sha256.New, key[:], id[:], "bsmtpd pack 1", 32))
	return sealer{id, must(cipher.NewGCM(must(aes.NewCipher(derived))))}
}

// must is for constructors that fail only with invalid constants.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// binding returns the nonce and the additional data of a record.
func binding(offset uint32, header, name []byte) (nonce, additional []byte) {
	return binary.BigEndian.AppendUint32(make([]byte, 8, 12), offset), slices.Concat(header, name)
}

func (s sealer) plainTag(nonce, additional []byte) []byte {
	sum := sha256.Sum256(slices.Concat(s.id[:], nonce, additional))
	return sum[:tagSize]
}

// appendRecord appends the record of a chunk to pack. length is the chunk's length before compression.
func (s sealer) appendRecord(pack, name, payload []byte, flags byte, length int) []byte {
	start := len(pack)
	if s.aead != nil {
		flags |= flagEncrypted
	}
	pack = binary.BigEndian.AppendUint32(pack, uint32(len(payload)+recordOverhead))
	pack = binary.BigEndian.AppendUint32(append(pack, flags), uint32(length))
	nonce, additional := binding(uint32(start), pack[start:], name)
	if s.aead != nil {
		pack = s.aead.Seal(pack, nonce, payload, additional)
	} else {
		pack = append(append(pack, payload...), s.plainTag(nonce, additional)...)
	}
	return binary.BigEndian.AppendUint32(pack, checksum(pack[start:]))
}

// open returns the chunk in a record that was read at offset. It overwrites record, and the result may be part of it.
func (s sealer) open(d *decompressor, record, name []byte, offset uint32) ([]byte, error) {
	if !Intact(record) {
		return nil, corrupt("checksum mismatch")
	}
	flags, length := record[4], binary.BigEndian.Uint32(record[5:])
	sealed := record[recordHeaderSize : len(record)-checksumSize]
	n := len(sealed) - tagSize
	payload := sealed[:n:n]
	nonce, additional := binding(offset, record[:recordHeaderSize], name)
	switch encrypted := flags&flagEncrypted != 0; {
	case flags&^knownFlags != 0:
		return nil, ErrVersion
	case encrypted && s.aead == nil:
		return nil, ErrNoKey
	case !encrypted && s.aead != nil: // anyone can forge such a record
		return nil, corrupt("the record is not encrypted")
	case encrypted:
		if _, err := s.aead.Open(sealed[:0], nonce, sealed, additional); err != nil {
			return nil, corrupt("the record belongs to another chunk or key, or was modified")
		}
	case !bytes.Equal(sealed[n:], s.plainTag(nonce, additional)):
		return nil, corrupt("the record belongs to another chunk")
	}
	if length > MaxChunkSize {
		return nil, corrupt("invalid chunk length %d", length)
	}
	if flags&flagZstd != 0 {
		var err error
		if payload, err = d.decompress(payload, int(length)); err != nil {
			return nil, corrupt("decompress: %v", err)
		}
	}
	if len(payload) != int(length) {
		return nil, corrupt("the chunk has %d bytes instead of %d", len(payload), length)
	}
	return payload, nil
}

// Decoder decodes records that were read without a Reader. The zero value is ready for use. It is not safe for
// concurrent use.
type Decoder struct {
	decompressor decompressor

	// The sealer of the previous record is kept, because deriving its key costs as much as decoding a small chunk.
	sealer sealer
	key    Key
}

// Decode returns the chunk in a record that was read at offset in the encrypted pack id. It overwrites record, but
// the result shares no memory with it.
func (d *Decoder) Decode(id ID, key Key, name []byte, offset uint32, record []byte) ([]byte, error) {
	if d.sealer.aead == nil || d.sealer.id != id || d.key != key {
		d.sealer, d.key = newSealer(id, &key), key
	}
	chunk, err := d.sealer.open(&d.decompressor, record, name, offset)
	if err == nil && record[4]&flagZstd == 0 {
		chunk = bytes.Clone(chunk)
	}
	return chunk, err
}

// Intact reports whether the bytes at a Location are a record with a valid checksum. It needs no key.
func Intact(record []byte) bool {
	if len(record) < recordOverhead || int64(binary.BigEndian.Uint32(record)) != int64(len(record)) {
		return false
	}
	end := len(record) - checksumSize
	return checksum(record[:end]) == binary.BigEndian.Uint32(record[end:])
}

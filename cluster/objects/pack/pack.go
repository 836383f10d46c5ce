// Package pack stores many chunks in one immutable object. Each chunk is compressed, encrypted and checksummed on its
// own, so that it can be read by range. A [Writer] builds a pack in memory, a [Reader] reads chunks from an
// objstore.Store, and [Verify] checks a whole pack without the key.
//
// The format is as follows. Integers are big-endian.
//
//	pack     header, a record per chunk, the record of the table of contents, trailer
//	header   "bsmtpack", version (1), pack ID (16)
//	record   record size (4), flags (1), chunk length (4), payload, tag (16), CRC-32C of the record (4)
//	trailer  offset of the table of contents (4), IEEE CRC-32 of all preceding bytes of the pack (4)
//
// The payload is the chunk or its zstd frame. The table of contents is a chunk with an empty name. For each other
// record it lists the name's length (1), the name, the record size (4) and the chunk length (4).
//
// The tag binds a record to its pack, its offset and its chunk's name, so a wrong location never yields another
// chunk's data. With a key, payload and tag are the output of AES-256-GCM: the key is derived from the pack ID with
// HKDF-SHA-256, the nonce is the offset, and the additional data is the record's first three fields and the name.
// Without a key, the tag is the truncated SHA-256 of the pack ID, the nonce and the additional data.
//
// Encryption hides the names and contents of chunks, but not their number or sizes. The checksums detect accidental
// damage; only a read with the key detects tampering.
package pack

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// Limits of a pack.
const (
	TargetSize    = 16 << 20 // see Writer.Full
	MaxSize       = 64 << 20
	MaxChunks     = 1 << 15
	MaxChunkSize  = 16 << 20
	MaxNameLength = 255
)

const (
	magic       = "bsmtpack"
	version     = 1
	headerSize  = len(magic) + 1 + len(ID{})
	trailerSize = 4 + checksumSize

	checksumSize = 4
	entrySize    = 1 + 4 + 4 // in the table of contents, without the name
)

var (
	// ErrCorrupt means that stored data is damaged, truncated, or not the data that was asked for. A wrong key has the
	// same effect.
	ErrCorrupt = errors.New("damaged pack")
	// ErrNoKey means that a Reader without a key found encrypted data.
	ErrNoKey = errors.New("the pack is encrypted, and no key was given")
	// ErrVersion means that the pack is intact but has an unknown format.
	ErrVersion = errors.New("the pack was written by a newer version of bsmtpd; upgrade to read it")
)

// CorruptError describes the damage of a pack. It wraps ErrCorrupt.
type CorruptError struct {
	Location string // the object and offset, followed by ": "; empty if they are unknown
	Detail   string
}

// Error implements error.
func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s%v: %s", e.Location, ErrCorrupt, e.Detail)
}

// Unwrap returns ErrCorrupt.
func (e *CorruptError) Unwrap() error { return ErrCorrupt }

func corrupt(format string, args ...any) error {
	return &CorruptError{Detail: fmt.Sprintf(format, args...)}
}

// ID identifies a pack. It selects the pack's encryption key, so two different packs must never have the same ID.
type ID [16]byte

// NewID returns a random ID. It panics if rng fails.
func NewID(rng io.Reader) (id ID) {
	if _, err := io.ReadFull(rng, id[:]); err != nil {
		panic("pack: no randomness: " + err.Error())
	}
	return id
}

// ParseID is the inverse of ID.String.
func ParseID(s string) (ID, error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(ID{}) || ID(b).String() != s {
		return ID{}, fmt.Errorf("invalid pack ID %.64q", s)
	}
	return ID(b), nil
}

// String returns the ID in lower-case hexadecimal.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// Object returns the name of a pack of message bodies in a cluster's object store.
func (id ID) Object() string { return "packs/" + id.String() }

// Key is the secret from which the key of each pack is derived. A nil *Key means no encryption.
type Key [32]byte

// Location is the byte range of a chunk's record in its pack.
type Location struct{ Offset, Size uint32 }

func (l Location) end() int64 { return int64(l.Offset) + int64(l.Size) }

// Entry describes a chunk in a pack.
type Entry struct {
	Name []byte
	Location
	Len int // of the chunk's data; Reader.ReadMany ignores it
}

func appendHeader(b []byte, id ID) []byte {
	return append(append(append(b, magic...), version), id[:]...)
}

// checksum returns the CRC-32C of b. Package crc32 caches the table.
func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

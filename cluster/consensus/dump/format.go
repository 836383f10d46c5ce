// Package dump serializes a node's whole state, including message bodies, for snapshots and backups. [Stream]
// produces a dump from a [Source], [Reader] parses one, and [Verifier] checks one in transit. [Header] and [Info]
// describe its contents.
package dump

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A stream is a point-in-time copy of the state, for a follower that is too far behind or as a backup
// (doc/design/cluster.md). Its layout is:
//
//	magic
//	uvarint   header length, followed by the Header in CBOR
//	for each record, in key order:
//	  1 byte    kindRecord, kindLost or kindRef
//	  uvarint   key length
//	  uvarint   value length
//	  key, value
//	1 byte    kindEnd
//	8 bytes   number of records, big-endian
//	32 bytes  SHA-256 of all preceding bytes
//
// Node-local records are omitted, and body chunks are inlined. The value of an unreadable chunk (kindLost) is its
// log position, padded with zeros to the announced length. The receiver stores that position, so reading the body
// returns an error.
//
// In FormatRefs, a chunk that travels separately is replaced by a reference (kindRef); see ChunkRef.encode.
//
// legacyFormat also omits the local-part index, which the receiver rebuilds (Reader.Import). It is used for members
// below MinProtocol.
const (
	magic        = "bsmtpd rows\n"
	Format       = 2 // Header.Format of a stream with all bodies
	FormatRefs   = 3 // Header.Format of a stream that may omit bodies
	legacyFormat = 1

	MinProtocol = 2 // lowest protocol version that reads Format; see machine.ProtocolVersion

	kindEnd    = 0
	kindRecord = 1
	kindLost   = 2
	kindRef    = 3

	trailerBytes = 1 + 8 + sha256.Size
)

// Size limits of the parts of a stream.
const (
	maxHeaderBytes = 4 << 10
	maxKeyBytes    = 64 << 10
	maxValueBytes  = 16 << 20
)

// DataFormat is the format version of the replicated records.
const DataFormat = 2

// Header describes the contents of a stream.
type Header struct {
	Format     int       `cbor:"1,keyasint"` // Format, FormatRefs or legacyFormat
	DataFormat int       `cbor:"2,keyasint"` // DataFormat, or the active protocol version, which older builds refuse
	Cluster    string    `cbor:"3,keyasint"`
	Node       string    `cbor:"4,keyasint"` // the node that wrote the stream
	Applied    uint64    `cbor:"5,keyasint"` // last log entry included in the state
	Now        mail.Time `cbor:"6,keyasint"` // the state machine's time
	Bytes      int64     `cbor:"7,keyasint"` // total encoded size of the records
	Term       uint64    `cbor:"8,keyasint"` // at least the term of entry Applied
}

// Protocol returns the active protocol version of the state, or 0; see machine.ActiveProtocol.
func (h Header) Protocol() int {
	if h.DataFormat < machine.FirstStampedProtocol {
		return 0
	}
	return h.DataFormat
}

// Encode returns the start of a stream: the magic and the length-prefixed header.
func (h Header) Encode() []byte {
	header := kv.Encode(h)
	b := binary.AppendUvarint([]byte(magic), uint64(len(header)))
	return append(b, header...)
}

// recordBytes returns the encoded size of a record.
func recordBytes(keyLen, valueLen int) int64 {
	var b [binary.MaxVarintLen64]byte
	return int64(1 + binary.PutUvarint(b[:], uint64(keyLen)) + binary.PutUvarint(b[:], uint64(valueLen)) + keyLen + valueLen)
}

// DamageErrorf returns an error of kind Broken for a corrupt or truncated stream.
func DamageErrorf(format string, args ...any) error {
	return mail.Fail(mail.Broken, "the backup or snapshot is damaged or truncated: "+fmt.Sprintf(format, args...))
}

// excludes reports whether a key must not occur in a stream with this header.
func (h Header) excludes(key []byte) bool {
	return spool.IsLocalKey(key) || h.Format == legacyFormat && bytes.HasPrefix(key, []byte(directory.LocalPartPrefix))
}

func (h Header) check() error {
	switch {
	case h.Format < legacyFormat || h.Format > FormatRefs:
		return mail.Failf(mail.Denied, "the backup or snapshot has format %d, but this build reads formats up to %d; use the build that wrote it", h.Format, FormatRefs)
	case h.DataFormat != DataFormat && h.Protocol() == 0:
		return mail.Failf(mail.Denied, "the records have format %d, but this build reads format %d; use the build that wrote them", h.DataFormat, DataFormat)
	}
	if err := machine.CheckProtocol(h.Protocol()); err != nil {
		return &mail.Error{Kind: mail.Denied, Err: err}
	}
	return nil
}

// Info summarizes a stream.
type Info struct {
	Cluster    string    `json:"cluster"`
	Node       string    `json:"node"`  // the node that wrote the stream
	Applied    uint64    `json:"entry"` // last log entry included
	At         mail.Time `json:"at"`    // cluster time of that entry
	Records    uint64    `json:"rows"`
	Bytes      int64     `json:"bytes"`
	LostChunks uint64    `json:"unreadable,omitempty"` // body chunks that were unreadable and are missing from the stream
}

func (h Header) info(records uint64, size int64, lost uint64) Info {
	return Info{Cluster: h.Cluster, Node: h.Node, Applied: h.Applied, At: h.Now, Records: records, Bytes: size, LostChunks: lost}
}

// Package dump makes a copy of all rows of a node, with the texts of mail, as a stream, and
// reads it.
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

// A copy of all rows as they were at one moment, for a follower that is too far
// behind, or to be kept as a backup (doc/design/cluster.md):
//
//	magic
//	uvarint  length of the head, and the head: CBOR of Head
//	then for each row, in order of keys
//	1 byte   kindRecord, or kindLost
//	uvarint  length of the key
//	uvarint  length of the value
//	the key, the value
//	then
//	1 byte   kindEnd
//	8 bytes  number of rows, big-endian
//	32 bytes SHA-256 of all that was before
//
// The replica's own rows are left out, and chunks of bodies are at home. Of a chunk that
// could not be read the value is its place, filled up with zeros to the length that
// was announced (kindLost): the receiver keeps the place, and whoever wants the
// body hears that it is not there.
//
// In the former format the rows of local parts are left out as well; whoever takes it makes
// them anew (Reader.Take). It is for members that know no other.
const (
	magic        = "bsmtpd rows\n"
	Format       = 2 // see Head
	legacyFormat = 1

	MinProtocol = 2 // the level of builds that read Format: see machine.ProtocolVersion

	kindEnd    = 0
	kindRecord = 1
	kindLost   = 2

	trailerBytes = 1 + 8 + sha256.Size
)

// Bounds of what a stream is taken to hold.
const (
	maxHeaderBytes = 4 << 10
	maxKeyBytes    = 64 << 10
	maxValueBytes  = 16 << 20
)

// DataFormat is the form of the rows that replicas share.
const DataFormat = 2

// Header says what follows.
type Header struct {
	Format     int       `cbor:"1,keyasint"` // Format, or former
	DataFormat int       `cbor:"2,keyasint"` // DataFormat, or the active protocol version, which older builds refuse
	Cluster    string    `cbor:"3,keyasint"`
	Node       string    `cbor:"4,keyasint"` // who wrote it
	Applied    uint64    `cbor:"5,keyasint"` // the last entry in the rows
	Now        mail.Time `cbor:"6,keyasint"` // the machine's
	Bytes      int64     `cbor:"7,keyasint"` // of the rows with their lengths
	Term       uint64    `cbor:"8,keyasint"` // not before that of the last entry
}

// Protocol returns the active protocol version of the state, or 0; see machine.ActiveProtocol.
func (h Header) Protocol() int {
	if h.DataFormat < machine.FirstStampedProtocol {
		return 0
	}
	return h.DataFormat
}

// Encode gives the beginning of a stream.
func (h Header) Encode() []byte {
	header := kv.Encode(h)
	b := binary.AppendUvarint([]byte(magic), uint64(len(header)))
	return append(b, header...)
}

// recordBytes is the length of a row in the stream.
func recordBytes(keyLen, valueLen int) int64 {
	var b [binary.MaxVarintLen64]byte
	return int64(1 + binary.PutUvarint(b[:], uint64(keyLen)) + binary.PutUvarint(b[:], uint64(valueLen)) + keyLen + valueLen)
}

// DamageErrorf is the error for a copy that is not what was written.
func DamageErrorf(format string, args ...any) error {
	return mail.Fail(mail.Broken, "the backup or snapshot is damaged or truncated: "+fmt.Sprintf(format, args...))
}

// excludes reports whether a row is none of those that are in such a stream.
func (h Header) excludes(key []byte) bool {
	return spool.IsLocalKey(key) || h.Format == legacyFormat && bytes.HasPrefix(key, []byte(directory.LocalPartPrefix))
}

func (h Header) check() error {
	switch {
	case h.Format != Format && h.Format != legacyFormat:
		return mail.Fail(mail.Denied, fmt.Sprintf("the backup or snapshot has format %d, but this build reads format %d; use the build that wrote it", h.Format, Format))
	case h.DataFormat != DataFormat && h.Protocol() == 0:
		return mail.Fail(mail.Denied, fmt.Sprintf("the records have format %d, but this build reads format %d; use the build that wrote them", h.DataFormat, DataFormat))
	}
	if err := machine.CheckProtocol(h.Protocol()); err != nil {
		return &mail.Error{Kind: mail.Denied, Err: err}
	}
	return nil
}

// Info says what is in a stream.
type Info struct {
	Cluster    string    `json:"cluster"`
	Node       string    `json:"node"`  // who wrote it
	Applied    uint64    `json:"entry"` // the last of the log in it
	At         mail.Time `json:"at"`    // when that was, by the spool's time
	Records    uint64    `json:"rows"`
	Bytes      int64     `json:"bytes"`
	LostChunks uint64    `json:"unreadable,omitempty"` // pieces of bodies that the disk did not give: they are not in it
}

func (h Header) info(records uint64, size int64, lost uint64) Info {
	return Info{Cluster: h.Cluster, Node: h.Node, Applied: h.Applied, At: h.Now, Records: records, Bytes: size, LostChunks: lost}
}

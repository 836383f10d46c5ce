package body

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// With an object store, a chunk is either local, with a record under chunkPrefix, or remote, with a RemoteChunk
// record that gives its place in a pack. One command changes both records, so a chunk is never neither. See
// doc/design/object-storage.md.

// RemoteKeys returns the range of all records of the object store. They include the keys of the packs.
func RemoteKeys() kv.Range { return kv.Prefix("O") }

func packKey(p PackNumber) []byte     { return appendUint64([]byte(packPrefix), uint64(p)) }
func reservedKey(p PackNumber) []byte { return appendUint64([]byte(reservedPrefix), uint64(p)) }
func summaryKey(id ID) []byte         { return appendUint64([]byte(summaryPrefix), uint64(id)) }
func remoteKey(c ChunkID) []byte      { return c.append([]byte(remoteChunkPrefix)) }

func copyKey(key []byte) []byte { return append([]byte(copyPrefix), key...) }

func packIndexKeys(p PackNumber) kv.Range {
	return kv.Range{From: packIndexKey(p, 0), To: packIndexKey(p+1, 0)}
}

func packIndexKey(p PackNumber, offset uint32) []byte {
	return binary.BigEndian.AppendUint32(appendUint64([]byte(packIndexPrefix), uint64(p)), offset)
}

// StoreMode says whether bodies move to the object store.
type StoreMode uint8

// The modes of the object store.
const (
	StoreOff      StoreMode = iota // there are no packs
	StoreOn                        // old bodies are uploaded
	StoreDraining                  // remote bodies are recalled
)

// ObjectStore is the cluster's record of its object store. The zero value means that it has none.
type ObjectStore struct {
	Mode     StoreMode `cbor:"1,keyasint,omitempty"`
	ID       string    `cbor:"2,keyasint,omitempty"` // random; the marker object has the same
	Location string    `cbor:"3,keyasint,omitempty"` // for messages; each node has its own settings
	Cluster  string    `cbor:"4,keyasint,omitempty"` // ID of the cluster that may write and delete
	Since    mail.Time `cbor:"5,keyasint,omitempty"` // when Mode last changed

	// Token is the token in the marker object, unless NextToken has already replaced it there.
	Token     string `cbor:"6,keyasint,omitempty"`
	NextToken string `cbor:"7,keyasint,omitempty"`

	// DrainBytes is RemoteTotals.DataBytes at the start of a drain.
	DrainBytes int64 `cbor:"8,keyasint,omitempty"`
}

// RemoteTotals sums up all packs.
type RemoteTotals struct {
	Packs        int64 `cbor:"1,keyasint,omitempty"` // in any state
	StoredBytes  int64 `cbor:"2,keyasint,omitempty"` // sum of Pack.Size
	LiveBytes    int64 `cbor:"3,keyasint,omitempty"` // sum of Pack.LiveBytes
	DataBytes    int64 `cbor:"4,keyasint,omitempty"` // sum of Pack.DataBytes
	Chunks       int64 `cbor:"5,keyasint,omitempty"` // sum of Pack.Chunks
	DeadPacks    int64 `cbor:"6,keyasint,omitempty"`
	DeadBytes    int64 `cbor:"7,keyasint,omitempty"` // the part of StoredBytes in dead packs
	DamagedPacks int64 `cbor:"8,keyasint,omitempty"` // not counting dead ones
}

// Add adds a pack to the totals, or subtracts it if sign is -1.
func (t *RemoteTotals) Add(p Pack, sign int64) {
	t.Packs += sign
	t.StoredBytes += sign * p.Size
	t.LiveBytes += sign * p.LiveBytes
	t.DataBytes += sign * p.DataBytes
	t.Chunks += sign * p.Chunks
	switch {
	case p.State == PackDead:
		t.DeadPacks += sign
		t.DeadBytes += sign * p.Size
	case p.Damage != "":
		t.DamagedPacks += sign
	}
}

// PackNumber identifies a pack in the state. It is assigned by BeginPack, and never reused.
type PackNumber = mail.ID

// PackState is the stage of a pack's life. It only advances.
type PackState uint8

// The states of a pack.
const (
	PackPending PackState = iota + 1 // being uploaded
	PackStored                       // holds remote chunks
	PackDead                         // aborted or no longer needed; its object may be deleted
)

// Pack is the record of one object in the store, in the format of cluster/objects/pack.
type Pack struct {
	Number PackNumber `cbor:"-"`
	ID     [16]byte   `cbor:"1,keyasint"` // random; determines the object's name
	Key    [32]byte   `cbor:"2,keyasint"` // random; encrypts the object
	State  PackState  `cbor:"3,keyasint"`
	Since  mail.Time  `cbor:"4,keyasint"`           // when State last changed
	Size   int64      `cbor:"5,keyasint,omitempty"` // of the object; 0 if it was never committed

	Chunks    int64 `cbor:"6,keyasint,omitempty"` // remote chunks in the pack
	LiveBytes int64 `cbor:"7,keyasint,omitempty"` // sum of their RemoteChunk.Size
	DataBytes int64 `cbor:"8,keyasint,omitempty"` // sum of their RemoteChunk.Len

	FirstDeletion mail.Time `cbor:"9,keyasint,omitempty"`  // since when the object holds data that is no longer needed
	Damage        string    `cbor:"10,keyasint,omitempty"` // why the object is known to be missing or corrupt
}

func remoteDecodeError(key []byte, cause error) error {
	return corruptError(fmt.Sprintf("object store record %q", key), cause)
}

var (
	objectStores = kv.Table[ObjectStore]{DecodeError: remoteDecodeError}
	remoteTotals = kv.Table[RemoteTotals]{} // only statistics, so an undecodable record must not block commands
	reservations = kv.Table[[]ChunkID]{Prefix: reservedPrefix}
	packs        = kv.Table[Pack]{Prefix: packPrefix, DecodeError: remoteDecodeError, FromKey: func(p *Pack, name []byte) {
		if len(name) == 8 {
			p.Number = PackNumber(binary.BigEndian.Uint64(name))
		}
	}}
)

// ChunkID identifies chunk N of a body.
type ChunkID struct {
	Body ID  `cbor:"1,keyasint"`
	N    int `cbor:"2,keyasint,omitempty"`
}

const chunkIDLen = 8 + 4

// Name returns the chunk's name in a pack.
func (c ChunkID) Name() []byte { return c.append(nil) }

func (c ChunkID) append(b []byte) []byte {
	return binary.BigEndian.AppendUint32(appendUint64(b, uint64(c.Body)), uint32(c.N))
}

// ParseChunkName is the inverse of ChunkID.Name.
func ParseChunkName(name []byte) (c ChunkID, ok bool) {
	if len(name) != chunkIDLen {
		return c, false
	}
	return ChunkID{ID(binary.BigEndian.Uint64(name)), int(binary.BigEndian.Uint32(name[8:]))}, true
}

// RemoteChunk is the location of a chunk in the object store.
type RemoteChunk struct {
	ChunkID
	Pack     PackNumber `cbor:"3,keyasint,omitempty"`
	Offset   uint32     `cbor:"4,keyasint"` // of the chunk's record in the pack
	Size     uint32     `cbor:"5,keyasint"` // of that record
	Len      uint32     `cbor:"6,keyasint"` // of the chunk's data
	Checksum uint32     `cbor:"7,keyasint"` // of the chunk's data; see Checksum
}

// Checksum returns the CRC-32C of a chunk.
func Checksum(chunk []byte) uint32 { return crc32.Checksum(chunk, castagnoli) }

// Matches reports whether chunk has the length and checksum recorded in c.
func (c RemoteChunk) Matches(chunk []byte) bool {
	return len(chunk) == int(c.Len) && Checksum(chunk) == c.Checksum
}

// The lengths of the two kinds of value under remoteChunkPrefix.
const (
	reservationLen = 8
	remoteChunkLen = 8 + 4*4
)

func (c RemoteChunk) encode() []byte {
	b := appendUint64(make([]byte, 0, remoteChunkLen), uint64(c.Pack))
	for _, n := range [...]uint32{c.Offset, c.Size, c.Len, c.Checksum} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// encodeIndex returns the value under packIndexPrefix: the chunk's name, and the fields that the key lacks.
func (c RemoteChunk) encodeIndex() []byte { return append(c.Name(), c.encode()[8+4:]...) }

// decodeIndex decodes a record under packIndexPrefix.
func decodeIndex(key, value []byte) (c RemoteChunk, ok bool) {
	location := key[len(packIndexPrefix):]
	if len(location) != 8+4 || len(value) != chunkIDLen+remoteChunkLen-len(location) {
		return c, false
	}
	id, _ := ParseChunkName(value[:chunkIDLen])
	decoded, _ := decodeRemoteChunk(id, slices.Concat(location, value[chunkIDLen:]))
	return *decoded, true
}

func encodeReservation(p PackNumber) []byte { return appendUint64(nil, uint64(p)) }

// decodeRemoteChunk decodes a value under remoteChunkPrefix. It returns nil for a reservation or a missing record.
func decodeRemoteChunk(id ChunkID, v []byte) (*RemoteChunk, error) {
	if v == nil || len(v) == reservationLen {
		return nil, nil
	}
	if len(v) != remoteChunkLen {
		return nil, remoteDecodeError(remoteKey(id), fmt.Errorf("it has %d bytes", len(v)))
	}
	be := binary.BigEndian
	return &RemoteChunk{id, PackNumber(be.Uint64(v)), be.Uint32(v[8:]), be.Uint32(v[12:]), be.Uint32(v[16:]), be.Uint32(v[20:])}, nil
}

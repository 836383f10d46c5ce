package bodysync

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// Paths of the RPCs. Each takes a JSON request. An older build answers 404.
const (
	PathList    = "/v1/bodies/list"    // the response is a page in JSON, a newline, and the packed references
	PathFetch   = "/v1/bodies/fetch"   // the response is one frame for each requested chunk, in any order
	PathPrepare = "/v1/bodies/prepare" // the response is a prepareReply in JSON
)

// Limits of the messages.
const (
	MaxFetchChunks = 4096    // chunks in one call of Client.Fetch
	maxPageChunks  = 16384   // chunks in one page of a listing
	maxExceptions  = 4096    // entries in each list of a Coverage
	maxChunkBytes  = 1 << 20 // data in one frame; more than body.ChunkBytes

	maxMessageBytes = 1 << 20 // a request, or a response other than that of PathFetch
)

// AnyLen is the Len of a reference to a chunk whose length is unknown.
const AnyLen = -1

// Position identifies a log entry. The zero value is the start of every log.
type Position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// PositionOf returns the last entry with commands that a state has applied. It is zero below protocol version
// machine.TermRecordsProtocol.
func PositionOf(state kv.Reader) (Position, error) {
	p, err := machine.LastCommandEntry(state)
	return Position(p), err
}

// isExcludedBy reports whether a state is on another branch of the log than the entry p.
func (p Position) isExcludedBy(state kv.Reader) (bool, error) {
	if p.Index == 0 {
		return false, nil
	}
	return machine.HistoryExcludes(state, p.Index, p.Term)
}

// chunkID names a chunk.
type chunkID struct {
	Body uint64 `json:"body"`
	N    int    `json:"n"`
}

func idOf(r dump.ChunkRef) chunkID { return chunkID{uint64(r.Body), r.N} }

func (c chunkID) key() []byte { return body.ChunkKey(body.ID(c.Body), c.N) }

// next returns the lowest ID after c.
func (c chunkID) next() chunkID { return chunkID{c.Body, c.N + 1} }

// compare orders chunks by key.
func (c chunkID) compare(other chunkID) int {
	return cmp.Or(cmp.Compare(c.Body, other.Body), cmp.Compare(c.N, other.N))
}

// listRequest asks the leader for a page of its chunks.
type listRequest struct {
	Term  uint64  `json:"term"`            // in which the receiver must be the leader
	From  chunkID `json:"from"`            // first chunk
	Below uint64  `json:"below,omitempty"` // the listing ends before this body; 0 begins a round

	// Listed is set at the beginning of a later round, to the previous round's page.At. The listing then starts early
	// enough to include the chunks that have been recalled since.
	Listed uint64 `json:"listed,omitempty"`

	// Check lists entries that the leader compares with its history at the beginning of a round.
	Check []Position `json:"check,omitempty"`
}

// page is the response to a listRequest. Each page shows the leader's state at another time.
type page struct {
	At   Position `json:"at"`
	More bool     `json:"more"`

	// These fields are set at the beginning of a round.
	Excluded []bool   `json:"excluded,omitempty"` // for each entry of Check, whether it is on another branch
	Below    uint64   `json:"below,omitempty"`    // bodies with lower IDs are complete, except for Staged
	Staged   []uint64 `json:"staged,omitempty"`

	refs []dump.ChunkRef // in key order
}

// fetchRequest asks a member for chunks.
type fetchRequest struct {
	At            Position `json:"at"`                       // the receiver must have applied this entry
	Refs          []byte   `json:"refs"`                     // see packRefs
	ChecksumsOnly bool     `json:"checksums_only,omitempty"` // the frames omit the data
}

// packRefs encodes references in about 10 bytes each, because a store has millions. Each consists of the difference
// from the previous body ID as a varint, then N and 2*Len+HasChecksum as uvarints, then the checksum if it is known.
func packRefs(refs []dump.ChunkRef) (b []byte) {
	var previous body.ID
	for _, r := range refs {
		b = binary.AppendVarint(b, int64(r.Body-previous))
		b = binary.AppendUvarint(b, uint64(r.N))
		length := uint64(max(r.Len, 0)) << 1
		if previous = r.Body; r.HasChecksum {
			b = binary.BigEndian.AppendUint32(binary.AppendUvarint(b, length|1), r.Checksum)
		} else {
			b = binary.AppendUvarint(b, length)
		}
	}
	return b
}

var errMalformedRefs = errors.New("malformed list of chunks")

// unpackRefs decodes at most limit references.
func unpackRefs(b []byte, limit int) (refs []dump.ChunkRef, err error) {
	var r dump.ChunkRef
	for len(b) > 0 {
		delta, size := binary.Varint(b)
		if size <= 0 || len(refs) == limit {
			return nil, errMalformedRefs
		}
		b = b[size:]
		var numbers [2]uint64
		for i := range numbers {
			if numbers[i], size = binary.Uvarint(b); size <= 0 || numbers[i] >= math.MaxInt32 {
				return nil, errMalformedRefs
			}
			b = b[size:]
		}
		r = dump.ChunkRef{Body: r.Body + body.ID(delta), N: int(numbers[0]), Len: int(numbers[1] >> 1), HasChecksum: numbers[1]&1 == 1}
		if r.HasChecksum {
			if len(b) < 4 {
				return nil, errMalformedRefs
			}
			r.Checksum, b = binary.BigEndian.Uint32(b), b[4:]
		}
		refs = append(refs, r)
	}
	return refs, nil
}

// frame is the header of one chunk in a fetch response. The chunk's data follows it.
type frame struct {
	status   byte
	ordinal  uint32 // of the chunk in the request
	length   uint32
	checksum uint32 // CRC-32C of the data
}

// Values of frame.status.
const (
	statusOK = iota
	statusAbsent
	statusUnreadable
)

const frameBytes = 1 + 3*4

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksumOf(data []byte) uint32 { return crc32.Checksum(data, castagnoli) }

func (f frame) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(append(b, f.status), f.ordinal)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, f.length), f.checksum)
}

func decodeFrame(b *[frameBytes]byte) frame {
	return frame{b[0], binary.BigEndian.Uint32(b[1:]), binary.BigEndian.Uint32(b[5:]), binary.BigEndian.Uint32(b[9:])}
}

// describe returns ref with the length and checksum of the frame.
func (f frame) describe(ref dump.ChunkRef) dump.ChunkRef {
	ref.Len, ref.Checksum, ref.HasChecksum = int(f.length), f.checksum, true
	return ref
}

// differ reports whether two references to one chunk prove that the data differs.
func differ(a, b dump.ChunkRef) bool {
	return a.Len != b.Len && a.Len != AnyLen && b.Len != AnyLen || a.HasChecksum && b.HasChecksum && a.Checksum != b.Checksum
}

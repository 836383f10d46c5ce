package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A Raft log entry carries a batch of commands from one node:
//
//	1 byte   the protocol version, from FirstStampedProtocol on; before that, entryVersion
//	8 bytes  the leader's time in microseconds, big-endian
//	8 bytes  term: the only Raft term in which the entry is valid; 0 for any term
//	8 bytes  origin: the process that proposed the commands; 0 if none awaits the replies
//	8 bytes  sequence number of the batch within its origin
//	then for each command
//	uvarint  kind
//	uvarint  payload version
//	uvarint  length of the CBOR payload, followed by the payload
//	uvarint  length of the attached data (a body or chunk), followed by the data
//
// A version 1 header has only the version and the time. Logs may still contain such entries.
const (
	entryVersion  = 2
	entryVersion1 = 1
	headerBytesV1 = 1 + 8

	// HeaderBytes is the length of an entry's header.
	HeaderBytes = headerBytesV1 + 3*8
)

// Size limits of a log entry.
const (
	// MaxEntryBytes limits an entry with several commands, so that an AppendEntries RPC with Raft's
	// MaxAppendEntries entries stays small. It is large enough for a chunk of spool.ChunkBytes and an envelope with
	// spool.MaxRecipients recipients.
	MaxEntryBytes = 512 << 10

	// MaxCommandBytes limits a single command; see Command.check. A command larger than MaxEntryBytes gets an entry
	// of its own. raft-wal rejects entries larger than 64 MiB.
	MaxCommandBytes = 4 << 20

	// MaxCommands limits the number of commands in an entry. A command allocates at most idsPerCommand IDs, or
	// those that the others cannot need, so the position of an ID within its entry never exceeds mail.MaxPlace.
	MaxCommands   = 4096
	idsPerCommand = 16
)

// Command is an encoded command of a log entry. The zero value is the empty command.
type Command struct {
	kind       Kind
	version    uint64
	payload    []byte // CBOR
	data       []byte // a body or chunk, or nil
	dataOffset int    // offset of data in the entry; set by decodeEntry

	moreData [][]byte // the rest of the data, if NewCommand got it in several pieces
}

// KindOf returns the command kind for the type of payload. It panics if the type is not in the command table.
func KindOf(payload any) Kind {
	kind, ok := kindByType[reflect.TypeOf(payload)]
	if !ok {
		panic(fmt.Sprintf("machine: there is no command %T", payload))
	}
	return kind
}

// NewCommand encodes a command from its payload and its attached body or chunk, which may be in pieces and is not
// copied. It returns an error if the command is too large or exceeds the limits of kv.Decode.
func NewCommand(payload any, data ...[]byte) (Command, error) {
	kind := KindOf(payload)
	c := Command{kind: kind, version: commands[kind].version, payload: kv.Encode(payload)}
	if len(data) > 0 {
		c.data, c.moreData = data[0], data[1:]
	}
	return c, c.check(kv.CheckLimits) // within the limits, every payload type decodes what it has encoded
}

// check rejects a command that could be written to the log but not read back. Such a command would be replicated to
// all nodes and stop them at every start. The proposer calls check, and so does the leader for forwarded commands.
// checkPayload returns an error if the encoded payload cannot be decoded.
func (c *Command) check(checkPayload func([]byte) error) error {
	if c.Size() > MaxCommandBytes {
		return mail.Failf(mail.Invalid, "the change is too large: %d bytes (limit %d); split it", c.Size(), MaxCommandBytes)
	}
	if err := checkPayload(c.payload); err != nil {
		return &mail.Error{Op: "cluster", Kind: mail.Invalid, Err: fmt.Errorf("command %d cannot be decoded, or is too large: %w", c.kind, err)}
	}
	return nil
}

// IsEmpty reports whether c is the empty command.
func (c *Command) IsEmpty() bool { return c.kind == 0 }

// Size returns an upper bound on the number of bytes that c occupies in an entry.
func (c *Command) Size() int { return len(c.payload) + c.dataLen() + 4*binary.MaxVarintLen64 }

func (c *Command) dataLen() int {
	n := len(c.data)
	for _, piece := range c.moreData {
		n += len(piece)
	}
	return n
}

// EncodeEntry encodes cmds as a log entry, and leaves the first HeaderBytes for the caller to fill in. It releases
// each command's payload and data. ends[i] is the offset at which cmds[i] ends. An empty command occupies no bytes.
func EncodeEntry(cmds []*Command) (entry []byte, ends []int) {
	size, numParts := HeaderBytes, 1
	for _, c := range cmds {
		size += c.Size() - c.dataLen()
		numParts += 2 + len(c.moreData)
	}
	heads := make([]byte, HeaderBytes, size)
	parts, end := append(make([][]byte, 0, numParts), heads), HeaderBytes
	for _, c := range cmds {
		if from := len(heads); !c.IsEmpty() {
			heads = c.appendHead(heads)
			parts = append(append(parts, heads[from:], c.data), c.moreData...)
			end += len(heads) - from + c.dataLen()
			c.payload, c.data, c.moreData = nil, nil, nil
		}
		ends = append(ends, end)
	}
	return bytes.Join(parts, nil), ends // unlike make, Join does not zero the memory first
}

// appendHead appends the encoded command to b, up to but not including the attached data.
func (c *Command) appendHead(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(c.kind))
	b = binary.AppendUvarint(b, c.version)
	b = binary.AppendUvarint(b, uint64(len(c.payload)))
	b = append(b, c.payload...)
	return binary.AppendUvarint(b, uint64(c.dataLen()))
}

// Header is the header of a log entry.
type Header struct {
	At     mail.Time // the leader's time
	Term   uint64    // the only Raft term in which the entry is valid; 0 for any term
	Origin uint64    // the process that proposed the commands; 0 if none awaits the replies
	Seq    uint64    // sequence number of the batch within its origin

	Protocol int // the protocol version of the commands; a value below FirstStampedProtocol is stored as 0
}

// AppendTo appends the encoded header to b.
func (h Header) AppendTo(b []byte) []byte {
	version := byte(entryVersion)
	if h.Protocol >= FirstStampedProtocol {
		version = byte(h.Protocol)
	}
	b = binary.BigEndian.AppendUint64(append(b, version), uint64(h.At))
	b = binary.BigEndian.AppendUint64(b, h.Term)
	b = binary.BigEndian.AppendUint64(b, h.Origin)
	return binary.BigEndian.AppendUint64(b, h.Seq)
}

// SetEntryTime sets the time in an encoded entry. The leader uses it to put its own time into a forwarded entry.
func SetEntryTime(entry []byte, at mail.Time) { binary.BigEndian.PutUint64(entry[1:], uint64(at)) }

// ValidateEntry checks an entry forwarded by another node, and rejects it if it would stop all nodes once it is in
// the log. leader is the name of this node, for error messages. messages is the number of new messages
// in the entry.
func ValidateEntry(entry []byte, leader string) (h Header, messages int64, err error) {
	h, cmds, err := decodeEntry(entry)
	switch {
	case errors.Is(err, ErrBuildTooOld):
		return h, 0, fmt.Errorf("the leader, %s, runs an older build that does not support protocol version %d: upgrade it", leader, entry[0])
	case err != nil:
		return h, 0, fmt.Errorf("cannot decode the batch: %w", err)
	case h.Origin == 0 || h.Term == 0:
		return h, 0, errors.New("the batch has no origin or term")
	}
	for _, c := range cmds {
		if c.kind == kindDowngrade {
			return h, 0, fmt.Errorf("the leader, %s: %w", leader, ErrDowngrade)
		}
		if spec, ok := commands[c.kind]; !ok || c.version > spec.version {
			return h, 0, fmt.Errorf("the leader, %s, runs an older build that does not support command kind %d version %d: upgrade it, or transfer leadership to a newer node", leader, c.kind, c.version)
		}
		if err := c.check(commands[c.kind].checkPayload); err != nil {
			return h, 0, err
		}
		if c.has(newMail) && c.queuesMessage() {
			messages++
		}
	}
	return h, messages, nil
}

// cutHeader splits an entry into its header and its commands.
func cutHeader(b []byte) (Header, []byte, error) {
	switch {
	case len(b) < headerBytesV1:
		return Header{}, nil, errTruncated
	case b[0] == entryVersion1:
		return Header{At: mail.Time(binary.BigEndian.Uint64(b[1:]))}, b[headerBytesV1:], nil
	case b[0] > ProtocolVersion:
		return Header{}, nil, CheckProtocol(int(b[0]))
	case b[0] != entryVersion && b[0] < FirstStampedProtocol:
		return Header{}, nil, fmt.Errorf("the entry has version %d, but this build supports version %d; a newer build wrote the log", b[0], entryVersion)
	case len(b) < HeaderBytes:
		return Header{}, nil, errTruncated
	}
	field := func(i int) uint64 { return binary.BigEndian.Uint64(b[1+8*i:]) }
	h := Header{At: mail.Time(field(0)), Term: field(1), Origin: field(2), Seq: field(3)}
	if b[0] >= FirstStampedProtocol {
		h.Protocol = int(b[0])
	}
	return h, b[HeaderBytes:], nil
}

var errTruncated = errors.New("the entry is truncated")

// decodeEntry parses a log entry. The returned commands alias b.
func decodeEntry(b []byte) (Header, []Command, error) {
	total := len(b)
	h, b, err := cutHeader(b)
	if err != nil {
		return h, nil, err
	}
	out := make([]Command, 0, min(1+len(b)/64, 32))
	for len(b) > 0 {
		var c Command
		var kind uint64
		if kind, b, err = cutUvarint(b); err != nil {
			return h, nil, err
		}
		c.kind = Kind(kind)
		if c.version, b, err = cutUvarint(b); err != nil {
			return h, nil, err
		}
		if c.payload, b, err = cutBytes(b); err != nil {
			return h, nil, err
		}
		if c.data, b, err = cutBytes(b); err != nil {
			return h, nil, err
		}
		c.dataOffset = total - len(b) - len(c.data)
		if out = append(out, c); len(out) > MaxCommands {
			return h, nil, fmt.Errorf("more than %d commands in one entry", MaxCommands)
		}
	}
	return h, out, nil
}

func cutUvarint(b []byte) (uint64, []byte, error) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, nil, errTruncated
	}
	return v, b[n:], nil
}

func cutBytes(b []byte) ([]byte, []byte, error) {
	n, b, err := cutUvarint(b)
	if err != nil {
		return nil, nil, err
	}
	if n > uint64(len(b)) {
		return nil, nil, errTruncated
	}
	return b[:n:n], b[n:], nil
}

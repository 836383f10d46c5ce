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

// An entry of the Raft log carries many commands of one node:
//
//	1 byte   the protocol version, from FirstStampedProtocol on; before that, entryVersion
//	8 bytes  the leader's time, microseconds, big-endian
//	8 bytes  term: the entry counts in this term of raft only; 0: in any
//	8 bytes  origin: the process that proposed the commands; 0: nobody waits
//	8 bytes  number of the batch among those of its origin
//	then for each command
//	uvarint  kind
//	uvarint  version of the command's fields
//	uvarint  length of its CBOR, and the CBOR
//	uvarint  length of the bytes beside it (a body or chunk), and those bytes
//
// Version 1 had the time only; logs still hold such entries.
const (
	entryVersion  = 2
	entryVersion1 = 1
	headerBytesV1 = 1 + 8

	// HeaderBytes is the length of what stands before the commands.
	HeaderBytes = headerBytesV1 + 3*8
)

// Bounds of an entry.
const (
	// MaxEntryBytes bounds an entry of several commands, so that an AppendEntries
	// call of MaxAppendEntries stays small. A chunk of spool.ChunkBytes with
	// its envelope of spool.MaxRecipients fits.
	MaxEntryBytes = 512 << 10

	// MaxCommandBytes bounds one command, which then has an entry to itself; see
	// check. raft-wal takes no entry above 64 MiB.
	MaxCommandBytes = 4 << 20

	// MaxCommands keeps the places of IDs within mail.MaxPlace: a command
	// takes at most 16.
	MaxCommands = 4096
)

// Command is one command as it stands in an entry. Its zero value is none.
type Command struct {
	kind       Kind
	version    uint64
	payload    []byte // CBOR
	data       []byte // a body or chunk, or nil
	dataOffset int    // of a command that was read: where beside stands in the entry
}

// KindOf is the kind of a command with such fields.
func KindOf(payload any) Kind {
	kind, ok := kindByType[reflect.TypeOf(payload)]
	if !ok {
		panic(fmt.Sprintf("machine: there is no command %T", payload))
	}
	return kind
}

// NewCommand makes a command of its fields and of the body or chunk that it brings. An error:
// nobody could read it, or it is too large.
func NewCommand(payload any, data []byte) (Command, error) {
	kind := KindOf(payload)
	c := Command{kind: kind, version: payloadVersion(kind, payload), payload: kv.Encode(payload), data: data}
	return c, c.check()
}

// check refuses a command of a known kind that could be written to the log but not be
// read again: the log would bring it to all nodes, at every start, and stop them every
// time. Whoever proposes asks, and the leader asks of what others propose.
func (c *Command) check() error {
	if c.Size() > MaxCommandBytes {
		return mail.Fail(mail.Invalid, fmt.Sprintf("the change is too large: %d bytes (limit %d); split it", c.Size(), MaxCommandBytes))
	}
	if err := commands[c.kind].checkPayload(c.payload); err != nil {
		return &mail.Error{Op: "cluster", Kind: mail.Invalid, Err: fmt.Errorf("command %d cannot be decoded, or is too large: %w", c.kind, err)}
	}
	return nil
}

// IsEmpty reports whether c is no command.
func (c *Command) IsEmpty() bool { return c.kind == 0 }

// Size is how many bytes it may take in an entry.
func (c *Command) Size() int { return len(c.payload) + len(c.data) + 4*binary.MaxVarintLen64 }

// EncodeEntry makes an entry of commands, with room for its header, and lets go of their memory. ends are where each ends in
// it; one that is none takes no room.
func EncodeEntry(cmds []*Command) (entry []byte, ends []int) {
	size := HeaderBytes
	for _, c := range cmds {
		size += c.Size() - len(c.data)
	}
	heads := make([]byte, HeaderBytes, size)
	parts, end := append(make([][]byte, 0, 1+2*len(cmds)), heads), HeaderBytes
	for _, c := range cmds {
		if from := len(heads); !c.IsEmpty() {
			heads = c.appendHead(heads)
			parts, end = append(parts, heads[from:], c.data), end+len(heads)-from+len(c.data)
			c.payload, c.data = nil, nil
		}
		ends = append(ends, end)
	}
	return bytes.Join(parts, nil), ends // which, unlike make, does not clear the memory first
}

// appendHead writes all but the bytes beside the command.
func (c *Command) appendHead(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(c.kind))
	b = binary.AppendUvarint(b, c.version)
	b = binary.AppendUvarint(b, uint64(len(c.payload)))
	b = append(b, c.payload...)
	return binary.AppendUvarint(b, uint64(len(c.data)))
}

// Header is what an entry says of itself.
type Header struct {
	At     mail.Time // by the leader's clock
	Term   uint64    // the entry counts in this one only; 0: in any
	Origin uint64    // the process that proposed the commands; 0: nobody waits
	Seq    uint64    // number of the batch among those of its origin

	Protocol int // the protocol version of the commands; a value below FirstStampedProtocol is stored as 0
}

// AppendTo writes the header.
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

// SetEntryTime puts the leader's time into an entry that another node has made.
func SetEntryTime(entry []byte, at mail.Time) { binary.BigEndian.PutUint64(entry[1:], uint64(at)) }

// ValidateEntry refuses an entry of another node that would stop all nodes if it stood in the log.
// leader is the name of this one. messages are those that the entry brings.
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
		if spec, ok := commands[c.kind]; !ok || c.version > spec.version {
			return h, 0, fmt.Errorf("the leader, %s, runs an older build that does not support command kind %d version %d: upgrade it, or transfer leadership to a newer node", leader, c.kind, c.version)
		}
		if err := c.check(); err != nil {
			return h, 0, err
		}
		if c.kind == kindEnqueue || c.kind == kindEnqueueFiltered {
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

// decodeEntry splits an entry. The commands share its memory.
func decodeEntry(b []byte) (Header, []Command, error) {
	total := len(b)
	h, b, err := cutHeader(b)
	if err != nil {
		return h, nil, err
	}
	var out []Command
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

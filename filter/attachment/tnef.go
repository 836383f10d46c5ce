package attachment

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"unicode/utf8"

	"bsmtpd/filter/attachment/vba"
)

func isTNEF(f *file) bool { return hasMagic("\x78\x9F\x3E\x22")(f) }

// The TNEF (winmail.dat) attributes used here ([MS-OXTNEF] 2.1.3.4,
// learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxtnef).
const (
	tnefRendData   = 0x00069002 // attAttachRenddata, which starts an attachment
	tnefTitle      = 0x00018010
	tnefData       = 0x0006800F
	tnefProperties = 0x00069005 // attAttachment
	tnefHeaderSize = 1 + 4 + 4  // level, ID and length of an attribute
)

// tnefAttachment is an attachment in a TNEF file.
type tnefAttachment struct {
	title       string
	names       []string // file names from MAPI properties, preferred to title
	displayName string   // label shown to the user; not necessarily a file name
	data        []byte
}

// inspectTNEF inspects the attachments in an Outlook TNEF file (winmail.dat). It tolerates truncation and ignores
// checksums, because gateways truncate these files and modify them without updating the checksums.
func (ins *Inspector) inspectTNEF(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	if len(data) < 6 {
		return errNoParts
	}
	var att *tnefAttachment
	for rest := data[6:]; len(rest) >= tnefHeaderSize; {
		if rest[0] != 1 && rest[0] != 2 { // the level must be message (1) or attachment (2)
			if err := ins.inspectTNEFAttachment(f, att); err != nil {
				return err
			}
			return errNoParts
		}
		id, length := binary.LittleEndian.Uint32(rest[1:]), int(binary.LittleEndian.Uint32(rest[5:]))
		rest = rest[tnefHeaderSize:]
		value := rest[:min(length, len(rest))]
		rest = rest[min(length+2, len(rest)):] // also skip the checksum
		if id == tnefRendData {
			if err := ins.inspectTNEFAttachment(f, att); err != nil {
				return err
			}
			att = nil
		}
		if att == nil {
			att = &tnefAttachment{}
		}
		switch id {
		case tnefTitle:
			att.title = decodeCString(value)
		case tnefData:
			att.data = value
		case tnefProperties:
			att.parseProperties(value)
		}
	}
	return ins.inspectTNEFAttachment(f, att)
}

// inspectTNEFAttachment inspects t, unless it is nil or empty.
func (ins *Inspector) inspectTNEFAttachment(f *file, t *tnefAttachment) error {
	if t == nil || len(t.data) == 0 {
		return nil
	}
	names := t.names
	if t.title != "" && !slices.Contains(names, t.title) {
		names = append(names, t.title)
	}
	if len(names) == 0 && t.displayName != "" {
		names = []string{t.displayName}
	}
	if len(names) == 0 && hasMagic("\x78\x9F\x3E\x22")(&file{head: t.data}) {
		names = []string{"an attached message"}
	}
	return ins.inspectNestedAttachment(f, Attachment{Names: names}, int64(len(t.data)), ins.newMemReader(t.data))
}

// decodeCString decodes a NUL-terminated string as UTF-8 if it is valid, and as Latin-1 otherwise.
func decodeCString(b []byte) string {
	b, _, _ = bytes.Cut(b, []byte{0})
	if utf8.Valid(b) {
		return string(b)
	}
	var out strings.Builder
	for _, c := range b {
		out.WriteRune(rune(c)) // Latin-1
	}
	return out.String()
}

// MAPI property IDs of an attachment ([MS-OXPROPS]): its names in order of preference, and its content.
const (
	propertyLongName    = 0x3707
	propertyName        = 0x3704
	propertyDisplayName = 0x3001
	propertyData        = 0x3701
)

// parseProperties extracts the names and content of t from a MAPI property list ([MS-OXTNEF] 2.1.3.4 and 2.1.3.5).
// Each property has a type, an ID, and values padded to a multiple of four bytes.
func (t *tnefAttachment) parseProperties(b []byte) {
	r := &uint32Reader{b: b}
	strs := map[uint16]string{}
	for count := r.next(); count > 0 && len(r.b) > 0; count-- {
		head := r.next()
		kind, id := uint16(head), uint16(head>>16)
		if id >= 0x8000 { // a named property
			r.readPadded(16)
			if r.next() == 1 {
				r.readPadded(r.next())
			} else {
				r.next()
			}
		}
		values := uint32(1)
		multiValued := kind&0x1000 != 0
		kind &^= 0x1000
		size, fixed := mapiTypeSize(kind)
		if !fixed && size == 0 {
			return // unknown type, so the next property cannot be located
		}
		if multiValued || !fixed {
			values = r.next()
		}
		for ; values > 0 && len(r.b) > 0; values-- {
			if fixed {
				r.readPadded(size)
				continue
			}
			value := r.readPadded(r.next())
			switch {
			case id == propertyData && kind == 0x0D && len(value) > 16: // a message or object after an interface ID
				t.data = value[16:]
			case id == propertyData && kind != 0x0D && len(t.data) == 0:
				t.data = value
			case kind == 0x1E:
				strs[id] = decodeCString(value)
			case kind == 0x1F:
				strs[id] = vba.DecodeUTF16(value)
			}
		}
	}
	for _, id := range []uint16{propertyLongName, propertyName} {
		if name := strs[id]; name != "" && !slices.Contains(t.names, name) {
			t.names = append(t.names, name)
		}
	}
	t.displayName = strs[propertyDisplayName]
}

// mapiTypeSize returns the size of a value of a MAPI type ([MS-OXCDATA] 2.11.1). fixed is false if values are
// length-prefixed. size is 0 for an unknown type.
func mapiTypeSize(kind uint16) (size uint32, fixed bool) {
	switch kind {
	case 0x02, 0x03, 0x04, 0x0A, 0x0B: // shorter values are padded
		return 4, true
	case 0x05, 0x06, 0x07, 0x14, 0x40:
		return 8, true
	case 0x48:
		return 16, true
	case 0x0D, 0x1E, 0x1F, 0x102:
		return 1, false
	}
	return 0, false
}

// uint32Reader reads little-endian 32-bit numbers and padded byte strings. Past the end, it returns zero values.
type uint32Reader struct{ b []byte }

func (r *uint32Reader) next() uint32 {
	if len(r.b) < 4 {
		r.b = nil
		return 0
	}
	n := binary.LittleEndian.Uint32(r.b)
	r.b = r.b[4:]
	return n
}

// readPadded returns the next length bytes, and skips the padding to a multiple of four.
func (r *uint32Reader) readPadded(length uint32) []byte {
	n := min(int(length), len(r.b))
	out := r.b[:n]
	r.b = r.b[min((n+3)&^3, len(r.b)):]
	return out
}

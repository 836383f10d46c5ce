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

// What stands in a winmail.dat that matters here ([MS-OXTNEF] 2.1.3.4,
// learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxtnef).
const (
	tnefRendData   = 0x00069002 // of an attachment: attAttachRenddata
	tnefTitle      = 0x00018010
	tnefData       = 0x0006800F
	tnefProperties = 0x00069005 // attAttachment
	tnefHeaderSize = 1 + 4 + 4  // whose, which, and how long
)

// tnefAttachment is an attachment.
type tnefAttachment struct {
	title       string
	names       []string // better ones
	displayName string   // what people see, which need not be a name
	data        []byte
}

// inspectTNEF looks into what Outlook packs attachments in. Gateways cut it off, and change it without a new
// sum, so whatever is there counts.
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
		if rest[0] != 1 && rest[0] != 2 { // the message, or one of its attachments
			if err := ins.inspectTNEFAttachment(f, att); err != nil {
				return err
			}
			return errNoParts
		}
		id, length := binary.LittleEndian.Uint32(rest[1:]), int(binary.LittleEndian.Uint32(rest[5:]))
		rest = rest[tnefHeaderSize:]
		value := rest[:min(length, len(rest))]
		rest = rest[min(length+2, len(rest)):] // a sum stands behind it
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

// inspectTNEFAttachment looks at an attachment.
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

// decodeCString is a text that ends with a zero.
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

// Properties of an attachment ([MS-OXPROPS]): its names, the best first, and its content.
const (
	propertyLongName    = 0x3707
	propertyName        = 0x3704
	propertyDisplayName = 0x3001
	propertyData        = 0x3701
)

// parseProperties reads a list of them ([MS-OXTNEF] 2.1.3.4 and 2.1.3.5): what they are, and values whose
// length is a multiple of four.
func (t *tnefAttachment) parseProperties(b []byte) {
	r := &uint32Reader{b: b}
	strs := map[uint16]string{}
	for count := r.next(); count > 0 && len(r.b) > 0; count-- {
		head := r.next()
		kind, id := uint16(head), uint16(head>>16)
		if id >= 0x8000 { // it has a name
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
			return // of a kind that nobody knows, so the next cannot be found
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
			case id == propertyData && kind == 0x0D && len(value) > 16: // behind the id of its interface: a message, or an object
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

// mapiTypeSize is how long values of a kind are ([MS-OXCDATA] 2.11.1); not fixed: a length stands before them.
func mapiTypeSize(kind uint16) (size uint32, fixed bool) {
	switch kind {
	case 0x02, 0x03, 0x04, 0x0A, 0x0B: // short ones are filled up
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

// uint32Reader reads numbers of 32 bits, and what has a length. Behind its end all is zero.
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

// readPadded takes so many bytes, and what fills them up to a multiple of four.
func (r *uint32Reader) readPadded(length uint32) []byte {
	n := min(int(length), len(r.b))
	out := r.b[:n]
	r.b = r.b[min((n+3)&^3, len(r.b)):]
	return out
}

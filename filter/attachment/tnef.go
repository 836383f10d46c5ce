package attachment

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"unicode/utf8"

	"bsmtpd/filter/attachment/vba"
)

func isTNEF(f *file) bool { return begins("\x78\x9F\x3E\x22")(f) }

// What stands in a winmail.dat that matters here ([MS-OXTNEF] 2.1.3.4,
// learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxtnef).
const (
	tnefBegin      = 0x00069002 // of an attachment: attAttachRenddata
	tnefTitle      = 0x00018010
	tnefData       = 0x0006800F
	tnefProperties = 0x00069005 // attAttachment
	tnefHead       = 1 + 4 + 4  // whose, which, and how long
)

// tnefFile is an attachment.
type tnefFile struct {
	title   string
	names   []string // better ones
	display string   // what people see, which need not be a name
	data    []byte
}

// tnef looks into what Outlook packs attachments in. Gateways cut it off, and change it without a new
// sum, so whatever is there counts.
func (l *Look) tnef(f *file) error {
	all, err := l.all(f)
	if err != nil {
		return err
	}
	if len(all) < 6 {
		return errNothing
	}
	var file *tnefFile
	for rest := all[6:]; len(rest) >= tnefHead; {
		if rest[0] != 1 && rest[0] != 2 { // the message, or one of its attachments
			if err := l.tnefFile(f, file); err != nil {
				return err
			}
			return errNothing
		}
		id, length := binary.LittleEndian.Uint32(rest[1:]), int(binary.LittleEndian.Uint32(rest[5:]))
		rest = rest[tnefHead:]
		value := rest[:min(length, len(rest))]
		rest = rest[min(length+2, len(rest)):] // a sum stands behind it
		if id == tnefBegin {
			if err := l.tnefFile(f, file); err != nil {
				return err
			}
			file = nil
		}
		if file == nil {
			file = &tnefFile{}
		}
		switch id {
		case tnefTitle:
			file.title = plainText(value)
		case tnefData:
			file.data = value
		case tnefProperties:
			file.properties(value)
		}
	}
	return l.tnefFile(f, file)
}

// tnefFile looks at an attachment.
func (l *Look) tnefFile(f *file, t *tnefFile) error {
	if t == nil || len(t.data) == 0 {
		return nil
	}
	names := t.names
	if t.title != "" && !slices.Contains(names, t.title) {
		names = append(names, t.title)
	}
	if len(names) == 0 && t.display != "" {
		names = []string{t.display}
	}
	if len(names) == 0 && begins("\x78\x9F\x3E\x22")(&file{head: t.data}) {
		names = []string{"an attached message"}
	}
	return l.attached(f, Attachment{Names: names}, int64(len(t.data)), l.inMemory(t.data))
}

// plainText is a text that ends with a zero.
func plainText(b []byte) string {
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

// properties reads a list of them ([MS-OXTNEF] 2.1.3.4 and 2.1.3.5): what they are, and values whose
// length is a multiple of four.
func (t *tnefFile) properties(b []byte) {
	r := &words32{b: b}
	found := map[uint16]string{}
	for count := r.next(); count > 0 && len(r.b) > 0; count-- {
		head := r.next()
		kind, id := uint16(head), uint16(head>>16)
		if id >= 0x8000 { // it has a name
			r.take(16)
			if r.next() == 1 {
				r.take(r.next())
			} else {
				r.next()
			}
		}
		values := uint32(1)
		many := kind&0x1000 != 0
		kind &^= 0x1000
		size, fixed := sizeOf(kind)
		if !fixed && size == 0 {
			return // of a kind that nobody knows, so the next cannot be found
		}
		if many || !fixed {
			values = r.next()
		}
		for ; values > 0 && len(r.b) > 0; values-- {
			if fixed {
				r.take(size)
				continue
			}
			value := r.take(r.next())
			switch {
			case id == propertyData && kind == 0x0D && len(value) > 16: // behind the id of its interface: a message, or an object
				t.data = value[16:]
			case id == propertyData && kind != 0x0D && len(t.data) == 0:
				t.data = value
			case kind == 0x1E:
				found[id] = plainText(value)
			case kind == 0x1F:
				found[id] = vba.Text16(value)
			}
		}
	}
	for _, id := range []uint16{propertyLongName, propertyName} {
		if name := found[id]; name != "" && !slices.Contains(t.names, name) {
			t.names = append(t.names, name)
		}
	}
	t.display = found[propertyDisplayName]
}

// sizeOf is how long values of a kind are ([MS-OXCDATA] 2.11.1); not fixed: a length stands before them.
func sizeOf(kind uint16) (size uint32, fixed bool) {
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

// words32 reads numbers of 32 bits, and what has a length. Behind its end all is zero.
type words32 struct{ b []byte }

func (w *words32) next() uint32 {
	if len(w.b) < 4 {
		w.b = nil
		return 0
	}
	n := binary.LittleEndian.Uint32(w.b)
	w.b = w.b[4:]
	return n
}

// take takes so many bytes, and what fills them up to a multiple of four.
func (w *words32) take(length uint32) []byte {
	n := min(int(length), len(w.b))
	out := w.b[:n]
	w.b = w.b[min((n+3)&^3, len(w.b)):]
	return out
}

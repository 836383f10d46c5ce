package vba

import (
	"bytes"
	"encoding/binary"
	"errors"
	"unicode/utf16"
)

// Module is one of a project's.
type Module struct {
	Name   string
	Stream string // in which it stands
	Offset int    // in that, of the packed source; compiled code stands before it
}

// maxModules is far more than Office bears.
const maxModules = 10_000

// The records of a dir stream that tell where the source is (2.3.4.2 there).
const (
	recordVersion       = 0x0009
	recordEnd           = 0x0010
	recordName          = 0x0019
	recordStream        = 0x001A
	recordModuleEnd     = 0x002B
	recordOffset        = 0x0031
	recordStreamUnicode = 0x0032
	recordNameUnicode   = 0x0047
)

var errCorruptDir = errors.New("corrupt module list")

// ParseModules reads the unpacked dir stream of a project. With an error it gives those before the damage.
func ParseModules(dir []byte) (out []Module, err error) {
	var m Module
	for len(dir) >= 6 {
		id, size := binary.LittleEndian.Uint16(dir), int64(binary.LittleEndian.Uint32(dir[2:]))
		if id == recordEnd {
			return out, nil
		}
		if id == recordVersion {
			size = 6 // and says 4
		}
		if size > int64(len(dir)-6) {
			return out, errCorruptDir
		}
		content := dir[6 : 6+size]
		dir = dir[6+size:]
		switch id {
		case recordName:
			m.Name = string(content)
		case recordNameUnicode:
			m.Name = DecodeUTF16(content)
		case recordStream:
			m.Stream = string(content)
		case recordStreamUnicode:
			m.Stream = DecodeUTF16(content)
		case recordOffset:
			if size != 4 {
				return out, errCorruptDir
			}
			m.Offset = int(binary.LittleEndian.Uint32(content))
		case recordModuleEnd:
			if len(out) == maxModules {
				return out, errCorruptDir
			}
			out = append(out, m)
			m = Module{}
		}
	}
	return out, errCorruptDir
}

// DecodeUTF16 is text in UTF-16, up to its end or the first zero.
func DecodeUTF16(b []byte) string {
	units := make([]uint16, 0, len(b)/2)
	for ; len(b) >= 2; b = b[2:] {
		u := binary.LittleEndian.Uint16(b)
		if u == 0 {
			break
		}
		units = append(units, u)
	}
	return string(utf16.Decode(units))
}

// ExtractSource is the source of a module in its stream. Where the offset is wrong, it is searched for.
func ExtractSource(stream []byte, offset, limit int) ([]byte, error) {
	if offset >= 0 && offset < len(stream) {
		if text, err := Decompress(stream[offset:], limit); err == nil && len(text) > 0 {
			return text, nil
		}
	}
	off := FindSource(stream)
	if off < 0 {
		return nil, ErrDamaged
	}
	return Decompress(stream[off:], limit)
}

// FindSource is where packed source begins in a stream of which nobody tells; below 0: nowhere. All source
// begins with the word Attribute, of which the packed form has eight letters in a row.
func FindSource(stream []byte) int {
	from := 0
	for {
		i := bytes.Index(stream[from:], []byte("\x00Attribut"))
		if i < 0 {
			return -1
		}
		if off := from + i - 3; off >= 0 && stream[off] == 1 {
			return off
		}
		from += i + 1
	}
}

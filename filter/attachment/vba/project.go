package vba

import (
	"bytes"
	"encoding/binary"
	"errors"
	"unicode/utf16"
)

// Module describes a module of a VBA project.
type Module struct {
	Name   string
	Stream string // name of the stream that holds the module
	Offset int    // offset of the compressed source in the stream, after the compiled code
}

// maxModules limits the modules in a project. It is far more than Office supports.
const maxModules = 10_000

// The types of the dir stream records needed to locate the source ([MS-OVBA] 2.3.4.2).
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

// ParseModules parses the decompressed dir stream of a project. If the stream is damaged, it returns an error and
// the modules before the damage.
func ParseModules(dir []byte) (out []Module, err error) {
	var m Module
	for len(dir) >= 6 {
		id, size := binary.LittleEndian.Uint16(dir), int64(binary.LittleEndian.Uint32(dir[2:]))
		if id == recordEnd {
			return out, nil
		}
		if id == recordVersion {
			size = 6 // this record declares 4 bytes but has 6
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

// DecodeUTF16 decodes little-endian UTF-16, stopping at the first NUL.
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

// ExtractSource decompresses up to limit bytes of source from a module stream. If there is no valid source at
// offset, it searches the stream with FindSource.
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

// FindSource returns the offset of the compressed source in a module stream, or -1 if it is not found. All source
// starts with the word Attribute, whose first eight characters appear literally in the compressed form.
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

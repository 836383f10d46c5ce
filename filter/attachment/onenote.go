package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"bsmtpd/filter/attachment/vba"
)

// oneNoteFileGUID marks an embedded file in a OneNote section. It is followed by the file's length, 12 more bytes
// and the content (FileDataStoreObject, [MS-ONESTORE] 2.6.13,
// learn.microsoft.com/en-us/openspecs/office_file_formats/ms-onestore).
const oneNoteFileGUID = "\xE7\x16\xE3\xBD\x65\x26\x11\x45\xA4\xC4\x8D\x4D\x0B\x7A\x9E\xAC"

// inspectOneNote inspects the files embedded in a OneNote section.
func (ins *Inspector) inspectOneNote(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	names, truncated := oneNoteFileNames(data), false
	var files [][]byte
	for rest := data; ; {
		i := bytes.Index(rest, []byte(oneNoteFileGUID))
		if i < 0 {
			break
		}
		rest = rest[i+len(oneNoteFileGUID):]
		if len(rest) < 20 {
			truncated = true
			break
		}
		length := binary.LittleEndian.Uint64(rest)
		rest = rest[20:]
		truncated = truncated || length > uint64(len(rest))
		length = min(length, uint64(len(rest)))
		files = append(files, rest[:length])
		rest = rest[length:]
	}
	// The mapping from names to files is stored elsewhere and not parsed. Unless there is exactly one of each,
	// names and contents are classified separately.
	paired := len(names) == 1 && len(files) == 1
	for _, content := range files {
		name := ""
		if paired {
			name = names[0]
		}
		if err := ins.inspectNested(f, name, int64(len(content)), ins.newMemReader(content)); err != nil {
			return err
		}
	}
	for _, name := range names {
		if !paired && len(files) > 0 {
			ins.classify(&file{names: []string{name}, parent: f, depth: f.depth + 1})
		}
	}
	if len(names) >= maxFindings || bytes.Count(data, []byte(oneNoteNameProperty)) > maxOneNoteNames {
		return fileLimitError("it lists too many files")
	}
	if truncated {
		return errors.New("an embedded file is truncated")
	}
	return nil
}

// oneNoteNameProperty is the ID of the EmbeddedFileName property ([MS-ONE] 2.1.12), whose value is a
// length-prefixed UTF-16 string.
const oneNoteNameProperty = "\x9C\x1D\x00\x1C"

// maxOneNoteNames limits the file name properties in a section. Names recur, because a section keeps old versions
// of each page.
const maxOneNoteNames = 10_000

// oneNoteFileNames returns the distinct names of the files embedded in a section.
func oneNoteFileNames(data []byte) (names []string) {
	rest := data
	for range maxOneNoteNames {
		i := bytes.Index(rest, []byte(oneNoteNameProperty))
		if i < 0 {
			break
		}
		before := data[:len(data)-len(rest)+i]
		rest = rest[i+len(oneNoteNameProperty):]
		if name := oneNotePropertyValue(before, rest); name != "" && !slices.Contains(names, name) && len(names) < maxFindings {
			names = append(names, name)
		}
	}
	return names
}

// oneNotePropertyValue returns the string value of a property, or "" if it cannot be located. before and after are
// the data on either side of the property's ID. A property set consists of a count, the IDs, and the values in the
// same order ([MS-ONESTORE] 2.6.7).
func oneNotePropertyValue(before, after []byte) string {
	for index := range 64 {
		off := len(before) - 4*index - 2
		if off < 0 {
			return ""
		}
		count := int(binary.LittleEndian.Uint16(before[off:]))
		if count <= index || count > 64 || (count-index-1)*4 > len(after) {
			continue
		}
		values := after[(count-index-1)*4:]
		for i := range index {
			skip := oneNotePropertySize(binary.LittleEndian.Uint32(before[off+2+4*i:]), values)
			if skip < 0 || skip > len(values) {
				values = nil
				break
			}
			values = values[skip:]
		}
		if len(values) < 4 {
			continue
		}
		length := binary.LittleEndian.Uint32(values)
		if length > 2 && length <= 1024 && length%2 == 0 && int(length) <= len(values)-4 {
			return vba.DecodeUTF16(values[4 : 4+length])
		}
	}
	return ""
}

// oneNotePropertySize returns the size of the property value at the start of values ([MS-ONESTORE] 2.6.6), or -1 if
// it is unknown.
func oneNotePropertySize(id uint32, values []byte) int {
	switch id >> 26 & 0x1F {
	case 1, 2, 8, 10, 12: // no value, or a value stored with the object IDs
		return 0
	case 3:
		return 1
	case 4:
		return 2
	case 5, 9, 11, 13: // a 32-bit number, or a count of object IDs
		return 4
	case 6:
		return 8
	case 7:
		if len(values) >= 4 {
			return 4 + int(binary.LittleEndian.Uint32(values))
		}
	}
	return -1
}

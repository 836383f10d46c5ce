package attachment

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
)

// This file finds what is in a ZIP file, whoever reads it. There is a directory at its end, and a
// header before each file. Most programs go by the first, some by the second, and what they say
// need not be the same. The format: APPNOTE.TXT, pkware.cachefly.net/webdocs/casestudies/APPNOTE.TXT;
// numbers below are its sections.

// zipMember is a file in a ZIP file, as one of its headers tells.
type zipMember struct {
	name   string
	flags  uint16
	method uint16
	crc    uint32
	size   int64  // unpacked, as the header says
	packed []byte // up to the end of the ZIP file, where no header tells its length
	at     int    // where its own header begins
	stray  bool   // the directory does not name it
}

// zipList is all that is in a ZIP file.
type zipList struct {
	data    []byte
	members []zipMember
	whole   bool // it has a directory, and each file stands where that says
	split   bool // others belong to it
	full    bool // there is more than anybody may look at
	most    int
	taken   [][2]int // from where to where headers and files stand
}

const (
	zipLocal     = "PK\x03\x04"
	zipDirectory = "PK\x01\x02"
	zipEnd       = "PK\x05\x06"
	zipEnd64     = "PK\x06\x06"
	zipLocator64 = "PK\x06\x07"

	// Sizes of headers without what varies.
	zipLocalSize     = 30
	zipDirectorySize = 46
	zipEndSize       = 22

	zipEncrypted  = 1 << 0 // flags, 4.4.4
	zipDescriptor = 1 << 3 // sizes stand behind the file
)

// listZip finds at most so many files.
func listZip(data []byte, most int) *zipList {
	z := &zipList{data: data, most: most}
	z.split = bytes.HasPrefix(data, []byte("PK\x07\x08")) && !bytes.Contains(data, []byte(zipEnd)) // 8.5.4
	z.directory()
	z.rest()
	return z
}

func (z *zipList) add(m zipMember) {
	if z.full = z.full || len(z.members) >= z.most; !z.full {
		z.members = append(z.members, m)
	}
}

// directory reads the one to which the last end record points.
func (z *zipList) directory() {
	end := bytes.LastIndex(z.data, []byte(zipEnd))
	if end < 0 || len(z.data)-end < zipEndSize {
		return
	}
	if disk := binary.LittleEndian.Uint16(z.data[end+4:]); disk != 0 && disk != 0xFFFF {
		z.split = true
	}
	size := int64(binary.LittleEndian.Uint32(z.data[end+12:]))
	at := int64(binary.LittleEndian.Uint32(z.data[end+16:]))
	behind := end
	if l := end - 20; l >= 0 && string(z.data[l:l+4]) == zipLocator64 { // 4.3.15
		if e := bytes.LastIndex(z.data[:l], []byte(zipEnd64)); e >= 0 && l-e >= 56 {
			behind = e
			size = int64(binary.LittleEndian.Uint64(z.data[e+40:]))
			at = int64(binary.LittleEndian.Uint64(z.data[e+48:]))
		}
	}
	// What stands before the first file moves all others.
	moved := 0
	start := int64(behind) - size
	if start >= 0 && start <= int64(behind) && z.begins(int(start), zipDirectory) && at <= start {
		moved = int(start - at)
	} else if start = at; start < 0 || start > int64(behind) || size > 0 && !z.begins(int(start), zipDirectory) {
		return
	}
	z.whole = true
	pos := int(start)
	for z.begins(pos, zipDirectory) && !z.full {
		next := z.entry(pos, moved)
		if next < 0 {
			z.whole = false
			break
		}
		pos = next
	}
	z.taken = append(z.taken, [2]int{int(start), pos})
}

func (z *zipList) begins(at int, with string) bool {
	return at >= 0 && at <= len(z.data) && bytes.HasPrefix(z.data[at:], []byte(with))
}

// entry reads one of the directory, and the header that it names. It returns where the next one
// stands, or -1.
func (z *zipList) entry(pos, moved int) int {
	h := z.data[pos:]
	if len(h) < zipDirectorySize {
		return -1
	}
	name, extra := int(binary.LittleEndian.Uint16(h[28:])), int(binary.LittleEndian.Uint16(h[30:]))
	next := zipDirectorySize + name + extra + int(binary.LittleEndian.Uint16(h[32:]))
	if next > len(h) {
		return -1
	}
	m := zipMember{flags: binary.LittleEndian.Uint16(h[8:]), method: binary.LittleEndian.Uint16(h[10:]), crc: binary.LittleEndian.Uint32(h[16:])}
	sizes := []int64{int64(binary.LittleEndian.Uint32(h[24:])), int64(binary.LittleEndian.Uint32(h[20:])), int64(binary.LittleEndian.Uint32(h[42:]))}
	more := h[zipDirectorySize+name : zipDirectorySize+name+extra]
	m.name = zipName(h[zipDirectorySize:zipDirectorySize+name], more)
	zip64(more, sizes)
	m.size = sizes[0]
	at := sizes[2] + int64(moved)
	if at < 0 || at > int64(len(z.data)) || !z.begins(int(at), zipLocal) {
		at = sizes[2] // a program that does not count what stands before
	}
	if at < 0 || at > int64(len(z.data)) {
		at = int64(len(z.data))
	}
	z.found(m, int(at), sizes[1])
	return pos + next
}

// found adds a file that the directory names, and once more if its own header says something else.
func (z *zipList) found(m zipMember, at int, packed int64) {
	m.at = at
	own, length, begin := z.local(at)
	if begin < 0 {
		z.whole = false
		z.add(m)
		return
	}
	m.packed = z.data[begin:]
	if packed >= 0 && packed <= int64(len(m.packed)) {
		m.packed = m.packed[:packed]
	} else {
		z.whole = false
	}
	end := begin + len(m.packed)
	z.add(m)
	known := own.flags&zipDescriptor == 0 || length > 0
	if known && length < packed {
		end = begin + int(length)
	}
	z.taken = append(z.taken, [2]int{at, end})
	if known && length != packed || own.method != m.method || (own.flags^m.flags)&zipEncrypted != 0 || own.name != m.name && namesProgram(own.name) {
		own.stray = true
		z.add(own)
	}
}

// namesProgram reports whether a name promises a program.
func namesProgram(name string) bool {
	n := namesOf(&file{names: []string{name}})
	return n.program != nil || n.classID != ""
}

// local reads the header before a file. length: how long it says that the packed file is; begin:
// where that begins, or -1.
func (z *zipList) local(at int) (m zipMember, length int64, begin int) {
	if !z.begins(at, zipLocal) || len(z.data)-at < zipLocalSize {
		return m, 0, -1
	}
	h := z.data[at:]
	name, extra := int(binary.LittleEndian.Uint16(h[26:])), int(binary.LittleEndian.Uint16(h[28:]))
	if zipLocalSize+name+extra > len(h) {
		return m, 0, -1
	}
	more := h[zipLocalSize+name : zipLocalSize+name+extra]
	m = zipMember{flags: binary.LittleEndian.Uint16(h[6:]), method: binary.LittleEndian.Uint16(h[8:]), crc: binary.LittleEndian.Uint32(h[14:]), at: at}
	m.name = zipName(h[zipLocalSize:zipLocalSize+name], more)
	sizes := []int64{int64(binary.LittleEndian.Uint32(h[22:])), int64(binary.LittleEndian.Uint32(h[18:]))}
	zip64(more, sizes)
	m.size = sizes[0]
	begin = at + zipLocalSize + name + extra
	m.packed = z.data[begin:]
	if l := sizes[1]; l >= 0 && l <= int64(len(m.packed)) && (l > 0 || m.flags&zipDescriptor == 0) {
		m.packed = m.packed[:l]
	}
	return m, sizes[1], begin
}

// rest finds files that the directory does not name, or all if there is none.
func (z *zipList) rest() {
	slices.SortFunc(z.taken, func(a, b [2]int) int { return a[0] - b[0] })
	pos := 0
	for _, t := range z.taken {
		if t[0] > pos {
			z.gap(pos, t[0])
		}
		pos = max(pos, t[1])
	}
	z.gap(pos, len(z.data))
}

// gap finds them between two places.
func (z *zipList) gap(pos, end int) {
	for pos < end && !z.full {
		next := bytes.Index(z.data[pos:end], []byte("PK"))
		if next < 0 {
			return
		}
		pos += next
		if z.begins(pos, zipDirectory) && z.whole { // another directory
			if next := z.entry(pos, 0); next > 0 {
				pos = next
				continue
			}
		}
		m, _, begin := z.local(pos)
		if begin < 0 {
			pos += 2
			continue
		}
		m.stray = true
		z.add(m)
		pos = begin
		if len(m.packed) < len(z.data)-begin {
			pos += len(m.packed)
		}
	}
}

// zip64 replaces sizes that did not fit (4.5.3).
func zip64(extra []byte, sizes []int64) {
	field := zipExtra(extra, 0x0001)
	for i, s := range sizes {
		if s == 0xFFFFFFFF && len(field) >= 8 {
			sizes[i] = int64(binary.LittleEndian.Uint64(field))
			field = field[8:]
		}
	}
}

// zipExtra is one of the fields of a header that not all have (4.5.1).
func zipExtra(extra []byte, id uint16) []byte {
	for len(extra) >= 4 {
		size := int(binary.LittleEndian.Uint16(extra[2:]))
		if size > len(extra)-4 {
			return nil
		}
		if binary.LittleEndian.Uint16(extra) == id {
			return extra[4 : 4+size]
		}
		extra = extra[4+size:]
	}
	return nil
}

// zipName is a file's name. It may have two, of which that of a program counts (4.6.9).
func zipName(raw, extra []byte) string {
	name := plainName(raw)
	if cut, _, ends := strings.Cut(name, "\x00"); ends && namesProgram(cut) { // some programs stop there
		name = cut
	}
	if other := zipExtra(extra, 0x7075); len(other) > 5 && (name == "" || namesProgram(string(other[5:]))) {
		name = string(other[5:])
	}
	return name
}

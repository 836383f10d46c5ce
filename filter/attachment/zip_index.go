package attachment

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
)

// This file finds every member that any application might extract from a ZIP file. A ZIP file has a central
// directory at its end and a local header before each member. Most applications use the central directory, some use
// the local headers, and the two can disagree. Section numbers refer to APPNOTE.TXT,
// pkware.cachefly.net/webdocs/casestudies/APPNOTE.TXT.

// zipMember is a file in a ZIP file, as described by its central directory entry or its local header.
type zipMember struct {
	name       string
	flags      uint16
	method     uint16
	crc        uint32
	size       int64  // declared uncompressed size
	compressed []byte // extends to the end of the ZIP file if the length is unknown
	offset     int    // offset of the local header
	unlisted   bool   // missing from the central directory, or described differently there
}

// zipIndex lists all members of a ZIP file.
type zipIndex struct {
	data       []byte
	members    []zipMember
	intact     bool // there is a central directory, and all its entries point to valid members
	split      bool // the file is one volume of a split archive
	overLimit  bool // there are more than maxMembers members
	maxMembers int
	usedRanges [][2]int // byte ranges covered by the central directory and its members
}

const (
	zipLocalSig     = "PK\x03\x04"
	zipDirectorySig = "PK\x01\x02"
	zipEndSig       = "PK\x05\x06"
	zipEnd64Sig     = "PK\x06\x06"
	zipLocator64Sig = "PK\x06\x07"

	// zipEmptyDescriptor is the data descriptor of an empty member: its CRC and both sizes are zero (4.3.9).
	zipEmptyDescriptor = "PK\x07\x08\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

	// Sizes of the fixed parts of the headers.
	zipLocalSize     = 30
	zipDirectorySize = 46
	zipEndSize       = 22

	zipFlagEncrypted  = 1 << 0 // general purpose flags (4.4.4)
	zipFlagDescriptor = 1 << 3 // the sizes are in a data descriptor after the content
)

// indexZip finds up to maxMembers members in a ZIP file.
func indexZip(data []byte, maxMembers int) *zipIndex {
	z := &zipIndex{data: data, maxMembers: maxMembers}
	z.split = bytes.HasPrefix(data, []byte("PK\x07\x08")) && !bytes.Contains(data, []byte(zipEndSig)) // spanning marker (8.5.4)
	z.readDirectory()
	z.findUnlisted()
	return z
}

func (z *zipIndex) add(m zipMember) {
	if z.overLimit = z.overLimit || len(z.members) >= z.maxMembers; !z.overLimit {
		z.members = append(z.members, m)
	}
}

// readDirectory reads the central directory that the last end-of-directory record points to.
func (z *zipIndex) readDirectory() {
	end := bytes.LastIndex(z.data, []byte(zipEndSig))
	if end < 0 || len(z.data)-end < zipEndSize {
		return
	}
	if disk := binary.LittleEndian.Uint16(z.data[end+4:]); disk != 0 && disk != 0xFFFF {
		z.split = true
	}
	size := int64(binary.LittleEndian.Uint32(z.data[end+12:]))
	off := int64(binary.LittleEndian.Uint32(z.data[end+16:]))
	dirEnd := end
	if locator := end - 20; locator >= 0 && string(z.data[locator:locator+4]) == zipLocator64Sig { // Zip64 (4.3.15)
		if e := bytes.LastIndex(z.data[:locator], []byte(zipEnd64Sig)); e >= 0 && locator-e >= 56 {
			dirEnd = e
			size = int64(binary.LittleEndian.Uint64(z.data[e+40:]))
			off = int64(binary.LittleEndian.Uint64(z.data[e+48:]))
		}
	}
	// Data prepended to the archive shifts all offsets.
	baseOffset := 0
	start := int64(dirEnd) - size
	if start >= 0 && start <= int64(dirEnd) && z.hasSigAt(int(start), zipDirectorySig) && off <= start {
		baseOffset = int(start - off)
	} else if start = off; start < 0 || start > int64(dirEnd) || size > 0 && !z.hasSigAt(int(start), zipDirectorySig) {
		return
	}
	z.intact = true
	pos := int(start)
	for z.hasSigAt(pos, zipDirectorySig) && !z.overLimit {
		next := z.readDirEntry(pos, baseOffset)
		if next < 0 {
			z.intact = false
			break
		}
		pos = next
	}
	z.usedRanges = append(z.usedRanges, [2]int{int(start), pos})
}

func (z *zipIndex) hasSigAt(off int, sig string) bool {
	return off >= 0 && off <= len(z.data) && bytes.HasPrefix(z.data[off:], []byte(sig))
}

// readDirEntry reads the central directory entry at pos and its local header. It returns the offset of the next
// entry, or -1 if the entry is truncated.
func (z *zipIndex) readDirEntry(pos, baseOffset int) int {
	h := z.data[pos:]
	if len(h) < zipDirectorySize {
		return -1
	}
	nameLen, extraLen := int(binary.LittleEndian.Uint16(h[28:])), int(binary.LittleEndian.Uint16(h[30:]))
	next := zipDirectorySize + nameLen + extraLen + int(binary.LittleEndian.Uint16(h[32:]))
	if next > len(h) {
		return -1
	}
	m := zipMember{flags: binary.LittleEndian.Uint16(h[8:]), method: binary.LittleEndian.Uint16(h[10:]), crc: binary.LittleEndian.Uint32(h[16:])}
	sizes := []int64{int64(binary.LittleEndian.Uint32(h[24:])), int64(binary.LittleEndian.Uint32(h[20:])), int64(binary.LittleEndian.Uint32(h[42:]))}
	extra := h[zipDirectorySize+nameLen : zipDirectorySize+nameLen+extraLen]
	m.name = zipName(h[zipDirectorySize:zipDirectorySize+nameLen], extra)
	applyZip64Sizes(extra, sizes)
	m.size = sizes[0]
	off := sizes[2] + int64(baseOffset)
	if off < 0 || off > int64(len(z.data)) || !z.hasSigAt(int(off), zipLocalSig) {
		off = sizes[2] // retry without adjusting for prepended data
	}
	if off < 0 || off > int64(len(z.data)) {
		off = int64(len(z.data))
	}
	z.addListed(m, int(off), sizes[1])
	return pos + next
}

// addListed adds a member from the central directory. If its local header disagrees, that version is added as a
// second member.
func (z *zipIndex) addListed(m zipMember, off int, compressedLen int64) {
	m.offset = off
	local, length, dataOff := z.readLocalHeader(off)
	if dataOff < 0 {
		z.intact = false
		z.add(m)
		return
	}
	m.compressed = z.data[dataOff:]
	if compressedLen >= 0 && compressedLen <= int64(len(m.compressed)) {
		m.compressed = m.compressed[:compressedLen]
	} else {
		z.intact = false
	}
	end := dataOff + len(m.compressed)
	z.add(m)
	hasSize := local.flags&zipFlagDescriptor == 0 || length > 0
	if hasSize && length < compressedLen {
		end = dataOff + int(length)
	}
	z.usedRanges = append(z.usedRanges, [2]int{off, end})
	if hasSize && length != compressedLen || local.method != m.method || (local.flags^m.flags)&zipFlagEncrypted != 0 || local.name != m.name && overridesName(local.name, m.name) {
		local.unlisted = true
		z.add(local)
	}
}

// isProgramName reports whether name has an executable extension or ends in a class ID.
func isProgramName(name string) bool {
	n := analyzeNames(&file{names: []string{name}})
	return n.program != nil || n.classID != ""
}

// readLocalHeader parses the local header at off. length is the declared compressed size. dataOff is the offset of
// the member's data, or -1 if there is no valid header.
func (z *zipIndex) readLocalHeader(off int) (m zipMember, length int64, dataOff int) {
	if !z.hasSigAt(off, zipLocalSig) || len(z.data)-off < zipLocalSize {
		return m, 0, -1
	}
	h := z.data[off:]
	nameLen, extraLen := int(binary.LittleEndian.Uint16(h[26:])), int(binary.LittleEndian.Uint16(h[28:]))
	if zipLocalSize+nameLen+extraLen > len(h) {
		return m, 0, -1
	}
	extra := h[zipLocalSize+nameLen : zipLocalSize+nameLen+extraLen]
	m = zipMember{flags: binary.LittleEndian.Uint16(h[6:]), method: binary.LittleEndian.Uint16(h[8:]), crc: binary.LittleEndian.Uint32(h[14:]), offset: off}
	m.name = zipName(h[zipLocalSize:zipLocalSize+nameLen], extra)
	sizes := []int64{int64(binary.LittleEndian.Uint32(h[22:])), int64(binary.LittleEndian.Uint32(h[18:]))}
	applyZip64Sizes(extra, sizes)
	m.size = sizes[0]
	dataOff = off + zipLocalSize + nameLen + extraLen
	m.compressed = z.data[dataOff:]
	if n := sizes[1]; n >= 0 && n <= int64(len(m.compressed)) && (n > 0 || m.flags&zipFlagDescriptor == 0 || z.hasSigAt(dataOff, zipEmptyDescriptor)) {
		m.compressed = m.compressed[:n]
	}
	return m, sizes[1], dataOff
}

// findUnlisted adds the members that are missing from the central directory. If there is no directory, these are
// all members.
func (z *zipIndex) findUnlisted() {
	slices.SortFunc(z.usedRanges, func(a, b [2]int) int { return a[0] - b[0] })
	pos := 0
	for _, t := range z.usedRanges {
		if t[0] > pos {
			z.scanGap(pos, t[0])
		}
		pos = max(pos, t[1])
	}
	z.scanGap(pos, len(z.data))
}

// scanGap adds the members whose headers start between the offsets pos and end.
func (z *zipIndex) scanGap(pos, end int) {
	for pos < end && !z.overLimit {
		next := bytes.Index(z.data[pos:end], []byte("PK"))
		if next < 0 {
			return
		}
		pos += next
		if z.hasSigAt(pos, zipDirectorySig) && z.intact { // an entry of a second central directory
			if next := z.readDirEntry(pos, 0); next > 0 {
				pos = next
				continue
			}
		}
		m, _, dataOff := z.readLocalHeader(pos)
		if dataOff < 0 {
			pos += 2
			continue
		}
		m.unlisted = true
		z.add(m)
		pos = dataOff
		if len(m.compressed) < len(z.data)-dataOff {
			pos += len(m.compressed)
		}
	}
}

// applyZip64Sizes replaces each 0xFFFFFFFF in sizes with its value from the Zip64 extra field (4.5.3).
func applyZip64Sizes(extra []byte, sizes []int64) {
	field := zipExtraField(extra, 0x0001)
	for i, s := range sizes {
		if s == 0xFFFFFFFF && len(field) >= 8 {
			sizes[i] = int64(binary.LittleEndian.Uint64(field))
			field = field[8:]
		}
	}
}

// zipExtraField returns the data of the extra field with the given ID (4.5.1), or nil if there is none.
func zipExtraField(extra []byte, id uint16) []byte {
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

// zipName returns the name of a member. The Unicode path extra field (4.6.9) may hold a second name, in which case
// an executable name takes precedence.
func zipName(raw, extra []byte) string {
	name := decodeFileName(raw)
	if prefix, _, ok := strings.Cut(name, "\x00"); ok && overridesName(prefix, name) { // some archivers stop at a NUL
		name = prefix
	}
	if unicodePath := zipExtraField(extra, 0x7075); len(unicodePath) > 5 && (name == "" || overridesName(string(unicodePath[5:]), name)) {
		name = string(unicodePath[5:])
	}
	return name
}

package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"unicode/utf16"
)

// This file reads ISO 9660 CD images, which Windows opens like a folder. Section numbers refer to ECMA-119. Most
// images have two directory trees, the second with long names (Joliet).

const (
	isoSectorSize       = 2048
	isoDescriptorOffset = 16 * isoSectorSize // offset of the first volume descriptor
)

// isoTree is one directory tree of a CD image.
type isoTree struct {
	root   []byte // directory record of the root
	joliet bool   // names are in UTF-16
}

// isoEntry is a file or directory in a CD image.
type isoEntry struct {
	name   string
	offset int64
	size   int64
	isDir  bool
}

// isISO reports whether head is the start of an ISO 9660 image.
func isISO(head []byte) bool {
	return len(head) >= isoDescriptorOffset+6 && string(head[isoDescriptorOffset+1:isoDescriptorOffset+6]) == "CD001"
}

// inspectISO inspects the files in a CD image.
func (ins *Inspector) inspectISO(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	trees, hasUDF := findISOTrees(data)
	if len(trees) == 0 {
		return errors.New("no directories found")
	}
	a := &archive{ins: ins, f: f}
	seen := map[int64]int{} // maps the offset of each visited entry to the index of its tree
	for i, t := range trees {
		if err := a.walkISO(data, t, i, seen); err != nil {
			return err
		}
	}
	if hasUDF {
		return unreadableError("it also has a UDF file system, which is not supported")
	}
	return nil
}

// findISOTrees returns the directory trees of an image, with the Joliet tree first. hasUDF reports whether the
// image also has a UDF file system.
func findISOTrees(data []byte) (trees []isoTree, hasUDF bool) {
	for off := isoDescriptorOffset; off+isoSectorSize <= len(data); off += isoSectorSize {
		d := data[off : off+isoSectorSize]
		switch id := string(d[1:6]); {
		case id == "NSR02" || id == "NSR03": // UDF (ECMA-167)
			return trees, true
		case id == "BEA01" || id == "TEA01" || id == "BOOT2":
		case id != "CD001":
			return trees, hasUDF
		case d[0] == 1: // primary volume descriptor (8.4)
			trees = append(trees, isoTree{root: d[156:190]})
		case d[0] == 2 && bytes.HasPrefix(d[88:], []byte("%/")):
			trees = append([]isoTree{{root: d[156:190], joliet: true}}, trees...)
		}
	}
	return trees, hasUDF
}

// walkISO inspects the files in a directory tree, except the ones already visited in another tree.
func (a *archive) walkISO(data []byte, t isoTree, treeIndex int, seen map[int64]int) error {
	queue := []isoEntry{parseISORecord(t.root, t.joliet)}
	for len(queue) > 0 {
		cur := queue[0]
		queue = queue[1:]
		if seenIn, known := seen[cur.offset]; known && cur.size > 0 && (cur.isDir || seenIn != treeIndex) {
			continue
		}
		seen[cur.offset] = treeIndex
		content := data[min(cur.offset, int64(len(data))):]
		if !cur.isDir {
			if err := a.inspectMember(cur.name, cur.size, &exactReader{bytes.NewReader(content), cur.size}); err != nil {
				return err
			}
			continue
		}
		for _, e := range parseISODir(content[:min(cur.size, int64(len(content)))], t.joliet) {
			e.name = strings.TrimPrefix(cur.name+"/"+e.name, "/")
			queue = append(queue, e)
		}
		if len(queue) > a.ins.limits.Files {
			return a.ins.fileCountError()
		}
	}
	return nil
}

// parseISODir parses the records of a directory. A record never crosses a sector boundary (6.8.1.1).
func parseISODir(dir []byte, joliet bool) (out []isoEntry) {
	for off := 0; off < len(dir); {
		size := int(dir[off])
		if size < 34 || off+size > len(dir) {
			off = (off/isoSectorSize + 1) * isoSectorSize
			continue
		}
		if r := dir[off : off+size]; r[32] != 1 || r[33] > 1 { // skip "." and ".."
			out = append(out, parseISORecord(r, joliet))
		}
		off += size
	}
	return out
}

// parseISORecord parses a directory record (9.1). r must have at least 34 bytes.
func parseISORecord(r []byte, joliet bool) isoEntry {
	e := isoEntry{
		offset: (int64(binary.LittleEndian.Uint32(r[2:])) + int64(r[1])) * isoSectorSize,
		size:   int64(binary.LittleEndian.Uint32(r[10:])),
		isDir:  r[25]&2 != 0,
	}
	name := r[33:min(33+int(r[32]), len(r))]
	if joliet && len(name) > 1 {
		var units []uint16
		for ; len(name) > 1; name = name[2:] {
			units = append(units, binary.BigEndian.Uint16(name))
		}
		e.name = string(utf16.Decode(units))
	} else {
		e.name = decodeFileName(name)
	}
	e.name, _, _ = strings.Cut(e.name, ";") // strip the version number
	if r[32] == 1 && r[33] == 0 {           // the root directory
		e.name = ""
	}
	return e
}

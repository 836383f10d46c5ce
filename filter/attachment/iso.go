package attachment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"unicode/utf16"
)

// This file reads CD images (ECMA-119; numbers below are its sections), which Windows opens like a
// folder. Most of them have their tree of folders twice, the second time with long names (Joliet).

const (
	isoSector = 2048
	isoFirst  = 16 * isoSector // descriptor
)

// isoTree is one of the trees.
type isoTree struct {
	root []byte // the record of its root
	long bool   // names in UTF-16
}

// isoEntry is a file or folder.
type isoEntry struct {
	name   string
	at     int64
	size   int64
	folder bool
}

// isISO reports whether the beginning of an image is one of a CD.
func isISO(begin []byte) bool {
	return len(begin) >= isoFirst+6 && string(begin[isoFirst+1:isoFirst+6]) == "CD001"
}

// iso looks into the image of a CD.
func (l *Look) iso(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	trees, other := isoTrees(data)
	if len(trees) == 0 {
		return errors.New("no directories found")
	}
	a := &archive{l: l, f: f}
	seen := map[int64]int{} // the tree that has shown a file or folder, by its place
	for i, t := range trees {
		if err := a.isoWalk(data, t, i, seen); err != nil {
			return err
		}
	}
	if other {
		return closed("it also has a UDF file system, which is not supported")
	}
	return nil
}

// isoTrees finds the trees, that with long names first. other: there is one of another kind.
func isoTrees(data []byte) (trees []isoTree, other bool) {
	for at := isoFirst; at+isoSector <= len(data); at += isoSector {
		d := data[at : at+isoSector]
		switch id := string(d[1:6]); {
		case id == "NSR02" || id == "NSR03": // ECMA-167
			return trees, true
		case id == "BEA01" || id == "TEA01" || id == "BOOT2":
		case id != "CD001":
			return trees, other
		case d[0] == 1: // 8.4
			trees = append(trees, isoTree{root: d[156:190]})
		case d[0] == 2 && bytes.HasPrefix(d[88:], []byte("%/")):
			trees = append([]isoTree{{root: d[156:190], long: true}}, trees...)
		}
	}
	return trees, other
}

// isoWalk looks at what lies in a tree, but for files that another tree has shown.
func (a *archive) isoWalk(data []byte, t isoTree, number int, seen map[int64]int) error {
	next := []isoEntry{isoRecord(t.root, t.long)}
	for len(next) > 0 {
		one := next[0]
		next = next[1:]
		if in, known := seen[one.at]; known && one.size > 0 && (one.folder || in != number) {
			continue
		}
		seen[one.at] = number
		content := data[min(one.at, int64(len(data))):]
		if !one.folder {
			if err := a.member(one.name, one.size, &exactly{bytes.NewReader(content), one.size}); err != nil {
				return err
			}
			continue
		}
		for _, e := range isoList(content[:min(one.size, int64(len(content)))], t.long) {
			e.name = strings.TrimPrefix(one.name+"/"+e.name, "/")
			next = append(next, e)
		}
		if len(next) > a.l.limits.Files {
			return a.l.tooMany()
		}
	}
	return nil
}

// isoList reads the records of a folder. None goes over the end of a sector (6.8.1.1).
func isoList(folder []byte, long bool) (out []isoEntry) {
	for at := 0; at < len(folder); {
		size := int(folder[at])
		if size < 34 || at+size > len(folder) {
			at = (at/isoSector + 1) * isoSector
			continue
		}
		if r := folder[at : at+size]; r[32] != 1 || r[33] > 1 { // else itself, or what it lies in
			out = append(out, isoRecord(r, long))
		}
		at += size
	}
	return out
}

// isoRecord reads one of at least 34 bytes (9.1).
func isoRecord(r []byte, long bool) isoEntry {
	e := isoEntry{
		at:     (int64(binary.LittleEndian.Uint32(r[2:])) + int64(r[1])) * isoSector,
		size:   int64(binary.LittleEndian.Uint32(r[10:])),
		folder: r[25]&2 != 0,
	}
	name := r[33:min(33+int(r[32]), len(r))]
	if long && len(name) > 1 {
		var units []uint16
		for ; len(name) > 1; name = name[2:] {
			units = append(units, binary.BigEndian.Uint16(name))
		}
		e.name = string(utf16.Decode(units))
	} else {
		e.name = plainName(name)
	}
	e.name, _, _ = strings.Cut(e.name, ";") // the version
	if r[32] == 1 && r[33] == 0 {           // the root
		e.name = ""
	}
	return e
}

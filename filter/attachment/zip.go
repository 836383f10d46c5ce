package attachment

import (
	"bytes"
	"compress/bzip2"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ulikunitz/xz/lzma"
)

// zip looks into a ZIP file, which may be a document.
func (l *Look) zip(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	return l.zipOf(f, data)
}

func (l *Look) zipOf(f *file, data []byte) error {
	z := listZip(data, 2*l.limits.Files)
	if z.full {
		return l.tooMany()
	}
	if len(z.members) == 0 && !z.whole && !bytes.Contains(data, []byte(zipEnd)) {
		return errors.New("no entries found")
	}
	if err := l.zipMembers(f, z); err != nil {
		return err
	}
	if z.split {
		return closed("it is part of a split ZIP archive")
	}
	return nil
}

func (l *Look) zipMembers(f *file, z *zipList) error {
	switch {
	case z.has("[Content_Types].xml"):
		f.kind = &kind{name: "Office document", document: true}
		return l.openXML(f, l.parts(z))
	case z.has("META-INF/manifest.xml") || z.isOpenDocument():
		f.kind = &kind{name: "OpenDocument file", document: true}
		return l.openDocument(f, l.parts(z))
	}
	a := &archive{l: l, f: f}
	for _, m := range z.members {
		if err := a.zipMember(z, m); err != nil {
			return err
		}
	}
	return nil
}

func (z *zipList) has(name string) bool {
	return slices.ContainsFunc(z.members, func(m zipMember) bool {
		return strings.EqualFold(strings.TrimLeft(strings.ReplaceAll(m.name, `\`, "/"), "/"), name)
	})
}

// isOpenDocument reports whether the first part says so.
func (z *zipList) isOpenDocument() bool {
	i := slices.IndexFunc(z.members, func(m zipMember) bool { return m.name == "mimetype" })
	return i >= 0 && bytes.HasPrefix(z.members[i].packed, []byte("application/vnd.oasis.opendocument"))
}

// parts are the files of a document.
func (l *Look) parts(z *zipList) (out []part) {
	for _, m := range z.members {
		if m.isFolder() || m.stray && z.whole && !l.readable(m) {
			continue
		}
		out = append(out, part{name: m.name, size: m.size, open: func() (io.ReadCloser, error) {
			if err := l.says(m.size); err != nil {
				return nil, err
			}
			r, err := m.open(&inflater{})
			if err != nil {
				return nil, err
			}
			return io.NopCloser(&counted{l, r}), nil
		}})
	}
	return out
}

// zipMember looks at one file.
func (a *archive) zipMember(z *zipList, m zipMember) error {
	if m.isFolder() || m.stray && z.whole && !a.l.readable(m) { // remains of something else
		return nil
	}
	r, err := m.open(&a.inflater)
	if err != nil {
		return a.shut(m.name, err)
	}
	if m.method == 0 {
		if int64(len(m.packed)) < m.size {
			r = &exactly{r, m.size}
		} else {
			r = a.l.inMemory(m.packed)
		}
	}
	if err := a.member(m.name, m.size, r); err != nil || !m.lies() {
		return err
	}
	return onlyLimit(a.l.skip(r))
}

func (m *zipMember) isFolder() bool {
	return strings.HasSuffix(m.name, "/") && len(m.packed) == 0
}

// readable reports whether a file begins as one that can be unpacked.
func (l *Look) readable(m zipMember) bool {
	r, err := m.open(&inflater{})
	if err != nil {
		var why closed
		return errors.Is(err, errEncrypted) || errors.As(err, &why)
	}
	_, err = io.ReadFull(&counted{l, r}, make([]byte, headSize))
	return err == nil || err == io.EOF || err == io.ErrUnexpectedEOF
}

// lies reports whether a file is much longer than its header says.
func (m *zipMember) lies() bool {
	return m.method == 8 && flat(m.packed)*leastFlat > max(m.size, headSize)
}

// inflater unpacks one file after the other with the same memory.
type inflater struct{ r io.ReadCloser }

func (i *inflater) open(packed io.Reader) (io.Reader, error) {
	if i.r == nil {
		i.r = flate.NewReader(packed)
		return i.r, nil
	}
	return i.r, i.r.(flate.Resetter).Reset(packed, nil)
}

// open unpacks a file. What with has unpacked before can no longer be read.
func (m *zipMember) open(with *inflater) (io.Reader, error) {
	switch {
	case m.packed == nil:
		return nil, closed("its offset in the ZIP file is invalid")
	case m.flags&zipEncrypted != 0 || m.method == 99:
		return nil, errEncrypted
	}
	r := bytes.NewReader(m.packed)
	switch m.method { // 4.4.5
	case 0:
		return r, nil
	case 8:
		return with.open(r)
	case 12:
		return bzip2.NewReader(r), nil
	case 14:
		return m.lzma()
	case 95:
		return newXZ(m.packed)
	}
	how := map[uint16]string{1: "shrink", 6: "implode", 9: "Deflate64", 93: "Zstandard", 96: "JPEG", 97: "WavPack", 98: "PPMd"}[m.method]
	if how == "" {
		how = fmt.Sprintf("method %d", m.method)
	}
	return nil, closed("its compression (" + how + ") is not supported")
}

// lzma unpacks what begins with a version, the length of the properties, and these (5.8.8).
func (m *zipMember) lzma() (io.Reader, error) {
	if len(m.packed) < 9 || m.packed[2] != 5 {
		return nil, errors.New("corrupt LZMA header")
	}
	if binary.LittleEndian.Uint32(m.packed[5:]) > maxDictionary {
		return nil, errDictionary
	}
	size := uint64(m.size)
	if m.flags&2 != 0 { // it has a mark at its end
		size = 1<<64 - 1
	}
	head := binary.LittleEndian.AppendUint64(bytes.Clone(m.packed[4:9]), size)
	return lzma.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader(m.packed[9:])))
}

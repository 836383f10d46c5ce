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

var errNoZipEntries = errors.New("no entries found")

// inspectZip inspects a ZIP file, which may be an archive or a document.
func (ins *Inspector) inspectZip(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	return ins.inspectZipData(f, data)
}

func (ins *Inspector) inspectZipData(f *file, data []byte) error {
	z := indexZip(data, 2*ins.limits.Files)
	if z.overLimit {
		return ins.fileCountError()
	}
	if len(z.members) == 0 && !z.intact && !bytes.Contains(data, []byte(zipEndSig)) {
		if len(data) < headSize && bytes.HasPrefix(data, []byte(zipLocalSig)) {
			return ins.truncatedOr(errNoZipEntries)
		}
		return errNoZipEntries
	}
	if err := ins.inspectZipMembers(f, z); err != nil {
		return err
	}
	if z.split {
		return unreadableError("it is part of a split ZIP archive")
	}
	return nil
}

func (ins *Inspector) inspectZipMembers(f *file, z *zipIndex) error {
	switch {
	case z.has("[Content_Types].xml"):
		f.typ = &fileType{name: "Office document", document: true}
		return ins.inspectOOXML(f, ins.documentParts(z))
	case z.has("META-INF/manifest.xml") || z.isOpenDocument():
		f.typ = &fileType{name: "OpenDocument file", document: true}
		return ins.inspectODF(f, ins.documentParts(z))
	}
	if marker := f.packageMarker(); marker != "" && z.has(marker) {
		f.typ = &fileType{name: "ZIP file", runsScripts: true}
	}
	a := &archive{ins: ins, f: f}
	for _, m := range z.members {
		if err := a.inspectZipMember(z, m); err != nil {
			return err
		}
	}
	return nil
}

func (z *zipIndex) has(name string) bool {
	return slices.ContainsFunc(z.members, func(m zipMember) bool {
		return strings.EqualFold(strings.TrimLeft(strings.ReplaceAll(m.name, `\`, "/"), "/"), name)
	})
}

// isOpenDocument reports whether the mimetype member declares an OpenDocument type.
func (z *zipIndex) isOpenDocument() bool {
	i := slices.IndexFunc(z.members, func(m zipMember) bool { return m.name == "mimetype" })
	return i >= 0 && bytes.HasPrefix(z.members[i].compressed, []byte("application/vnd.oasis.opendocument"))
}

// documentParts returns the members of a ZIP-based document.
func (ins *Inspector) documentParts(z *zipIndex) (out []documentPart) {
	for _, m := range z.members {
		if m.isDir() || m.unlisted && z.intact && !ins.isPlausibleMember(m) {
			continue
		}
		out = append(out, documentPart{name: m.name, size: m.size, open: func() (io.ReadCloser, error) {
			if err := ins.addDeclaredSize(m.size); err != nil {
				return nil, err
			}
			r, err := m.open(&inflater{})
			if err != nil {
				return nil, err
			}
			return io.NopCloser(&meteredReader{ins, r}), nil
		}})
	}
	return out
}

// inspectZipMember inspects one member of a ZIP archive.
func (a *archive) inspectZipMember(z *zipIndex, m zipMember) error {
	if m.isDir() || m.unlisted && z.intact && !a.ins.isPlausibleMember(m) { // a directory, or leftover data
		return nil
	}
	r, err := m.open(&a.inflater)
	if err != nil {
		return a.reportUnreadable(m.name, err)
	}
	if m.method == 0 {
		if int64(len(m.compressed)) < m.size {
			r = &exactReader{r, m.size}
		} else {
			r = a.ins.newMemReader(m.compressed)
		}
	}
	if err := a.inspectMember(m.name, m.size, r); err != nil || !m.understatesSize() {
		return err
	}
	return asLimitError(a.ins.discard(r))
}

func (m *zipMember) isDir() bool {
	return strings.HasSuffix(m.name, "/") && len(m.compressed) == 0
}

// isPlausibleMember reports whether m appears to be a real member: its start decompresses, or it is encrypted or uses an
// unsupported method.
func (ins *Inspector) isPlausibleMember(m zipMember) bool {
	r, err := m.open(&inflater{})
	if err != nil {
		var unreadable unreadableError
		return errors.Is(err, errEncrypted) || errors.As(err, &unreadable)
	}
	_, err = io.ReadFull(&meteredReader{ins, r}, make([]byte, headSize))
	return err == nil || err == io.EOF || err == io.ErrUnexpectedEOF
}

// understatesSize reports whether m appears to decompress to much more than its declared size.
func (m *zipMember) understatesSize() bool {
	return m.method == 8 && repetitiveBytes(m.compressed)*minRepetitiveRatio > max(m.size, headSize)
}

// inflater reuses one Deflate decompressor for successive files.
type inflater struct{ r io.ReadCloser }

func (i *inflater) open(compressed io.Reader) (io.Reader, error) {
	if i.r == nil {
		i.r = flate.NewReader(compressed)
		return i.r, nil
	}
	return i.r, i.r.(flate.Resetter).Reset(compressed, nil)
}

// open returns a reader for the decompressed content of m. It may invalidate the previous reader obtained from inf.
func (m *zipMember) open(inf *inflater) (io.Reader, error) {
	switch {
	case m.compressed == nil:
		return nil, unreadableError("its offset in the ZIP file is invalid")
	case m.flags&zipFlagEncrypted != 0 || m.method == 99:
		return nil, errEncrypted
	}
	r := bytes.NewReader(m.compressed)
	switch m.method { // APPNOTE.TXT 4.4.5
	case 0:
		return r, nil
	case 8:
		return inf.open(r)
	case 12:
		return bzip2.NewReader(r), nil
	case 14:
		return m.openLZMA()
	case 20, 93:
		return &zstdReader{rest: m.compressed}, nil
	case 95:
		return newXZReader(m.compressed)
	}
	method := map[uint16]string{1: "shrink", 6: "implode", 9: "Deflate64", 96: "JPEG", 97: "WavPack", 98: "PPMd"}[m.method]
	if method == "" {
		method = fmt.Sprintf("method %d", m.method)
	}
	return nil, unreadableError("its compression (" + method + ") is not supported")
}

// openLZMA opens an LZMA member, whose data starts with a version, the length of the properties, and the properties
// (APPNOTE.TXT 5.8.8).
func (m *zipMember) openLZMA() (io.Reader, error) {
	if len(m.compressed) < 9 || m.compressed[2] != 5 {
		return nil, errors.New("corrupt LZMA header")
	}
	if binary.LittleEndian.Uint32(m.compressed[5:]) > maxDictionary {
		return nil, errDictionaryTooLarge
	}
	size := uint64(m.size)
	if m.flags&2 != 0 { // the stream has an end marker
		size = 1<<64 - 1
	}
	head := binary.LittleEndian.AppendUint64(bytes.Clone(m.compressed[4:9]), size)
	r, err := lzma.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader(m.compressed[9:])))
	return readAheadReader{r}, err
}

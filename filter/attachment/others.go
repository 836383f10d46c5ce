package attachment

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/ulikunitz/xz/lzma"
)

// isOtherArchive recognises what hardly anybody sends. Archives of these kinds are Closed if there
// is no reader for them here.
func isOtherArchive(f *file) bool {
	return begins("MSCF\x00\x00\x00\x00", arMagic)(f) || isLZMA(f) || closedKind(f.head) != ""
}

// otherArchive looks into one of them.
func (l *Look) otherArchive(f *file) error {
	switch {
	case begins("MSCF")(f):
		f.kind = &kind{name: "CAB archive"}
		return l.cab(f)
	case begins(arMagic)(f):
		return l.ar(f)
	case isLZMA(f):
		r, err := lzma.ReaderConfig{DictCap: maxDictionary}.NewReader(f.r)
		if err != nil {
			return err
		}
		if h, ok := r.Header(); ok {
			if err := l.says(h.Size); err != nil {
				return err
			}
		}
		return l.inner(f, unpackedName(f.name()), -1, r)
	}
	return closed("it is " + closedKind(f.head) + ", an unsupported format")
}

// database: Access runs macros, too, and nobody has written down where they stand.
func (l *Look) database(*file) error { return closed("Access databases are not supported") }

// closedKind names an archive or image that nobody can look into here; empty: the beginning is of none.
func closedKind(head []byte) string {
	at := func(i int, with string) bool { return len(head) >= i && bytes.HasPrefix(head[i:], []byte(with)) }
	for _, k := range []struct {
		at         int
		with, name string
	}{
		{0, "RE~^", "a RAR 1.4 archive"},
		{0, "\x28\xB5\x2F\xFD", "a Zstandard file"},
		{0, "\x04\x22\x4D\x18", "an LZ4 file"},
		{0, "LZIP", "an lzip file"},
		{0, "\x1F\x9D", "a Unix compress file (.Z)"},
		{0, "\x1F\xA0", "a Unix compress file (.Z)"},
		{7, "**ACE**", "an ACE archive"},
		{0, "ISc(", "an InstallShield cabinet"},
		{0, "070701", "a cpio archive"},
		{0, "070702", "a cpio archive"},
		{0, "070707", "a cpio archive"},
		{0, "xar!", "a xar archive"},
		{0, "ZOO ", "a zoo archive"},
		{0, "SIT!", "a StuffIt archive"},
		{0, "StuffIt ", "a StuffIt archive"},
		{0, "ALZ\x01", "an ALZ archive"},
		{0, "EGGA", "an EGG archive"},
		{0, "\xED\xAB\xEE\xDB", "an RPM package"},
		{0, "MSWIM\x00\x00\x00", "a Windows image (WIM)"},
		{0, "conectix", "a disk image (VHD)"},
		{0, "vhdxfile", "a disk image (VHDX)"},
		{0, "KDMV", "a disk image (VMDK)"},
		{0, "QFI\xFB", "a disk image (QCOW)"},
		{0, "hsqs", "a SquashFS image"},
	} {
		if at(k.at, k.with) {
			return k.name
		}
	}
	switch {
	case len(head) > 20 && at(2, "-l") && (head[4] == 'h' || head[4] == 'z') && head[6] == '-':
		return "an LZH archive"
	case len(head) > 26 && at(0, "\xC7\x71") && head[21] == 0 && head[20] > 1 && 25+int(head[20]) < len(head) && head[25+int(head[20])] == 0:
		return "a cpio archive" // an old one: the name ends where its length says
	case len(head) > 10 && at(0, "\x60\xEA") && int(head[3])<<8|int(head[2]) <= 2600 && head[4] >= 30 && head[4] <= 60 && head[10] == 2:
		return "an ARJ archive" // what follows is the first header: its length, and that it is that of the archive
	}
	return ""
}

// isLZMA reports whether a file begins like one of the old LZMA format, which has no mark: usual
// properties, a usual dictionary, and a size that may be.
func isLZMA(f *file) bool {
	h := f.head
	return len(h) > 14 && h[0] == 0x5D && h[1] == 0 && h[2] == 0 && h[13] == 0 &&
		(bytes.Equal(h[5:13], bytes.Repeat([]byte{0xFF}, 8)) || h[10] == 0 && h[11] == 0 && h[12] == 0)
}

// isHidden reports whether a file may be an archive or image although it begins like none. Images
// of CDs begin with empty room, and whoever opens a ZIP file looks at its end.
func isHidden(f *file) bool {
	if len(f.head) == headSize && !slices.ContainsFunc(f.head, func(b byte) bool { return b != 0 }) {
		return true
	}
	return f.isCalled(imageNames) || f.isCalled(archiveNames) || slices.ContainsFunc(f.names, laterPart.MatchString)
}

// Names by which programs open a file although it begins like something else.
const (
	imageNames   = "iso img udf vhd dmg"
	packerNames  = "zip rar 7z tar gz tgz bz2 tbz xz z cab arj lzh"
	archiveNames = packerNames + " docx docm xlsx xlsm pptx pptm"
)

// isCalledPacked reports whether a program for archives opens a file, for its name.
func isCalledPacked(f *file) bool { return f.isCalled(packerNames) }

// calledPacked looks at what begins as something else, such as a PDF document, and may have an
// archive behind that. It is looked at as what it begins with, too.
func (l *Look) calledPacked(f *file) error {
	data, err := l.all(f)
	if err != nil {
		return err
	}
	for _, k := range kinds() {
		if k.name == calledPacked || k.open == nil || !k.is(f) {
			continue
		}
		if k.name != "archive" { // else that is what its reader does
			if err := l.behind(f, data, false); err != nil {
				return err
			}
		}
		f.kind, f.r = &k, l.inMemory(data)
		return k.open(l, f)
	}
	return nil
}

// isCalled reports whether a name of a file ends in one of these.
func (f *file) isCalled(these string) bool {
	return slices.ContainsFunc(f.names, func(name string) bool {
		_, ext := cutExt(strings.TrimRight(name, ". "))
		return slices.Contains(strings.Fields(these), ext)
	})
}

// laterPart is how the second and all later parts are named of an archive in several files. They
// begin in the middle of something.
var laterPart = regexp.MustCompile(`(?i)\.(z\d\d|(zip|7z|rar|tar|tgz|gz|iso)\.\d{3})$`)

// hidden looks whether there is something.
func (l *Look) hidden(f *file) error {
	if len(f.head) > 0 && slices.ContainsFunc(f.names, laterPart.MatchString) {
		return closed("it is part of a multi-volume archive")
	}
	begin, err := f.begin(isoFirst + isoSector)
	if err != nil {
		return err
	}
	switch {
	case isISO(begin):
		f.kind = &kind{name: "CD image"}
		return l.iso(f)
	case len(begin) > isoFirst+6 && string(begin[isoFirst+1:isoFirst+6]) == "BEA01":
		return closed("UDF disk images are not supported")
	case !f.isCalled(imageNames) && !f.isCalled(archiveNames): // it only begins with empty room
		return nil
	}
	data, err := l.all(f)
	if err != nil {
		return err
	}
	return l.behind(f, data, f.isCalled(imageNames))
}

// begin is so much of a file, which can be read from its beginning all the same.
func (f *file) begin(most int) ([]byte, error) {
	if m, is := f.r.(*memory); is {
		return m.content[:min(most, len(m.content))], nil
	}
	begin := make([]byte, most)
	n, err := io.ReadFull(f.r, begin)
	f.r = io.MultiReader(bytes.NewReader(begin[:n]), f.r)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = nil
	}
	return begin[:n], err
}

// behind looks at archives that stand behind something else, and at images that say at their end
// what they are.
func (l *Look) behind(f *file, data []byte, image bool) error {
	const footer = 512
	end := data[max(0, len(data)-footer):]
	switch {
	case bytes.HasPrefix(end, []byte("conectix")):
		return closed("VHD disk images are not supported")
	case bytes.HasPrefix(end, []byte("koly")):
		return closed("DMG disk images are not supported")
	case image && len(data) >= footer && data[510] == 0x55 && data[511] == 0xAA:
		return closed("disk images are not supported")
	case bytes.Contains(data, []byte(zipEnd)):
		return l.zipOf(f, data)
	}
	const most = 1 << 20 // so far behind the beginning others look for them
	near := data[:min(len(data), most)]
	if at := bytes.Index(near, []byte("Rar!\x1A\x07")); at >= 0 {
		f.r = bytes.NewReader(data[at:])
		return l.rar(f)
	}
	if at := bytes.Index(near, []byte("7z\xBC\xAF\x27\x1C")); at >= 0 {
		return l.sevenZipOf(f, data[at:])
	}
	return nil
}

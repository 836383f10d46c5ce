package attachment

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/ulikunitz/xz/lzma"
)

// isOtherArchive reports whether f is in one of the archive formats that are rare in mail. Formats without a parser
// in this package are reported as Unreadable.
func isOtherArchive(f *file) bool {
	if hasMagic("MSCF\x00\x00\x00\x00", arMagic)(f) || isLZMA(f) {
		return true
	}
	// Some signatures are words or numbers with which a text can start.
	return unsupportedFormat(f.head) != "" && (!isText(f.head) || hasArchiveExt(f))
}

// inspectOtherArchive inspects a file that matches isOtherArchive.
func (ins *Inspector) inspectOtherArchive(f *file) error {
	switch {
	case hasMagic("MSCF")(f):
		f.typ = &fileType{name: "CAB archive"}
		return ins.inspectCab(f)
	case hasMagic(arMagic)(f):
		return ins.inspectAr(f)
	case isLZMA(f):
		r, err := lzma.ReaderConfig{DictCap: maxDictionary}.NewReader(f.r)
		if err != nil {
			return err
		}
		if h, ok := r.Header(); ok {
			if err := ins.addDeclaredSize(h.Size); err != nil {
				return err
			}
		}
		return ins.inspectNested(f, unpackedName(f.name()), -1, readAheadReader{r})
	}
	return unreadableError("it is " + unsupportedFormat(f.head) + ", an unsupported format")
}

// inspectAccess reports an Access database as unreadable. It can contain macros, but their location is
// undocumented.
func (ins *Inspector) inspectAccess(*file) error {
	return unreadableError("Access databases are not supported")
}

// unsupportedFormat returns a description of the unsupported archive or disk image format that head matches, or ""
// if there is none.
func unsupportedFormat(head []byte) string {
	magicAt := func(i int, magic string) bool { return len(head) >= i && bytes.HasPrefix(head[i:], []byte(magic)) }
	for _, k := range []struct {
		magicAt     int
		magic, name string
	}{
		{0, "RE~^", "a RAR 1.4 archive"},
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
		if magicAt(k.magicAt, k.magic) {
			return k.name
		}
	}
	switch {
	case len(head) > 20 && magicAt(2, "-l") && (head[4] == 'h' || head[4] == 'z') && head[6] == '-':
		return "an LZH archive"
	case len(head) > 26 && magicAt(0, "\xC7\x71") && head[21] == 0 && head[20] > 1 && 25+int(head[20]) < len(head) && head[25+int(head[20])] == 0:
		return "a cpio archive" // old binary format: the name ends at its declared length
	case len(head) > 10 && magicAt(0, "\x60\xEA") && int(head[3])<<8|int(head[2]) <= 2600 && head[4] >= 30 && head[4] <= 60 && head[10] == 2:
		return "an ARJ archive" // the first header has a plausible length and the type of a main header
	}
	return ""
}

// isLZMA reports whether f appears to be in the legacy LZMA format. The format has no magic number, so isLZMA
// checks for the usual properties, a typical dictionary size and a plausible uncompressed size.
func isLZMA(f *file) bool {
	h := f.head
	return len(h) > 14 && h[0] == 0x5D && h[1] == 0 && h[2] == 0 && h[13] == 0 &&
		(bytes.Equal(h[5:13], bytes.Repeat([]byte{0xFF}, 8)) || h[10] == 0 && h[11] == 0 && h[12] == 0)
}

// mayHideArchive reports whether f may be an archive or disk image although it does not start with a signature. CD
// images start with zero bytes, and ZIP files are read from the end.
func mayHideArchive(f *file) bool {
	if len(f.head) == headSize && !slices.ContainsFunc(f.head, func(b byte) bool { return b != 0 }) {
		return true
	}
	return f.hasExt(diskImageExts) || f.hasExt(containerExts) || slices.ContainsFunc(f.names, volumeNamePattern.MatchString)
}

// The signatures that archivers search for.
const (
	rarSignature      = "Rar!\x1A\x07"
	sevenZipSignature = "7z\xBC\xAF\x27\x1C"
)

// File name extensions that make applications open a file as an image or archive, regardless of its first bytes.
const (
	diskImageExts = "iso img udf vhd dmg"
	archiveExts   = "zip rar 7z tar gz tgz bz2 tbz xz zst z cab arj lzh"
	containerExts = archiveExts + " docx docm xlsx xlsm pptx pptm"
)

// hasArchiveExt reports whether f has an extension that would open it in an archiver.
func hasArchiveExt(f *file) bool { return f.hasExt(archiveExts) }

// mayHideNamedArchive reports whether f is named as an archive that applications find even after the signature of
// another format. Windows reads a ZIP file from the end, and archivers search for the RAR and 7z signatures.
func mayHideNamedArchive(f *file) bool {
	return f.hasExt("zip") || f.hasExt("rar 7z") && !hasMagic(rarSignature, sevenZipSignature)(f)
}

// inspectHiddenImage inspects f as a disk image if it is named as one and has a volume descriptor, although it starts
// like another format. The first sectors of an image may contain anything. f.r still yields the whole content
// afterward.
func (ins *Inspector) inspectHiddenImage(f *file) error {
	if !f.hasExt(diskImageExts) || f.typ.findsImages {
		return nil
	}
	head, err := f.peek(isoDescriptorOffset + isoSectorSize)
	if err != nil || !isISO(head) && !isUDF(head) {
		return err
	}
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	f.r = ins.newMemReader(data)
	return ins.inspectAs(f, data, (*Inspector).inspectHiddenArchive)
}

// isUDF reports whether head is the start of a UDF image (ECMA-167).
func isUDF(head []byte) bool {
	return len(head) > isoDescriptorOffset+6 && string(head[isoDescriptorOffset+1:isoDescriptorOffset+6]) == "BEA01"
}

// inspectNamedArchive inspects a file that has an archive extension but starts like another format, such as PDF. It
// searches for an appended archive, and also inspects the file as that other format.
func (ins *Inspector) inspectNamedArchive(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	for _, typ := range fileTypes() {
		if typ.name == typeNamedArchive || typ.inspect == nil || !typ.match(f) {
			continue
		}
		if typ.name != "archive" || isOtherArchive(f) { // inspectHiddenArchive does this itself
			if err := ins.inspectAppended(f, data, false); err != nil {
				return err
			}
		}
		f.typ, f.r = &typ, ins.newMemReader(data)
		return typ.inspect(ins, f)
	}
	return nil
}

// hasExt reports whether any name of f has one of the space-separated extensions in exts.
func (f *file) hasExt(exts string) bool {
	return slices.ContainsFunc(f.names, func(name string) bool {
		_, ext := cutExt(strings.TrimRight(name, ". "))
		return slices.Contains(strings.Fields(exts), ext)
	})
}

// volumeNamePattern matches the names of the continuation volumes of a multi-volume archive. They start in the
// middle of the data and have no signature.
var volumeNamePattern = regexp.MustCompile(`(?i)\.(z\d\d|(zip|7z|rar|tar|tgz|gz|iso)\.\d{3})$`)

// inspectHiddenArchive searches a file that matches mayHideArchive for a disk image or an appended archive.
func (ins *Inspector) inspectHiddenArchive(f *file) error {
	if len(f.head) > 0 && slices.ContainsFunc(f.names, volumeNamePattern.MatchString) {
		return unreadableError("it is part of a multi-volume archive")
	}
	head, err := f.peek(isoDescriptorOffset + isoSectorSize)
	if err != nil {
		return err
	}
	switch {
	case isISO(head):
		f.typ = &fileType{name: "CD image"}
		return ins.inspectISO(f)
	case isUDF(head):
		return unreadableError("UDF disk images are not supported")
	case !f.hasExt(diskImageExts) && !f.hasExt(containerExts): // the file merely starts with zero bytes
		return nil
	}
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	return ins.inspectAppended(f, data, f.hasExt(diskImageExts))
}

// peek returns up to limit bytes from the start of f without consuming them.
func (f *file) peek(limit int) ([]byte, error) {
	if m, ok := f.r.(*memReader); ok {
		return m.content[:min(limit, len(m.content))], nil
	}
	head := make([]byte, limit)
	n, err := io.ReadFull(f.r, head)
	f.r = io.MultiReader(bytes.NewReader(head[:n]), f.r)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = nil
	}
	return head[:n], err
}

// inspectAppended inspects an archive that is appended to other data, and detects disk images by their footer. If
// isImage is set, it also checks for a boot sector signature.
func (ins *Inspector) inspectAppended(f *file, data []byte, isImage bool) error {
	const footerSize = 512
	footer := data[max(0, len(data)-footerSize):]
	switch {
	case bytes.HasPrefix(footer, []byte("conectix")):
		return unreadableError("VHD disk images are not supported")
	case bytes.HasPrefix(footer, []byte("koly")):
		return unreadableError("DMG disk images are not supported")
	case isImage && len(data) >= footerSize && data[510] == 0x55 && data[511] == 0xAA:
		return unreadableError("disk images are not supported")
	}
	// One signature must not hide another, so every archive is inspected.
	if bytes.Contains(data, []byte(zipEndSig)) {
		if err := ins.inspectAs(f, data, (*Inspector).inspectZip); err != nil {
			return err
		}
	}
	prefix := data[:min(len(data), maxSignatureSearch)]
	if off := bytes.Index(prefix, []byte(rarSignature)); off >= 0 {
		if err := ins.inspectAs(f, data[off:], (*Inspector).inspectRAR); err != nil {
			return err
		}
	}
	if off := bytes.Index(prefix, []byte(sevenZipSignature)); off >= 0 {
		return ins.inspectAs(f, data[off:], (*Inspector).inspectSevenZip)
	}
	return nil
}

// maxSignatureSearch is how far into a file archivers search for a signature.
const maxSignatureSearch = 1 << 20

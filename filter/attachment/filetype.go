package attachment

import (
	"bytes"
	"strings"
)

// fileType describes how to detect and inspect a file format.
type fileType struct {
	name     string // used in the descriptions of findings
	match    func(*file) bool
	inspect  func(*Inspector, *file) error // nil if the format has no content to inspect
	document bool                          // a document for reading or filling in, which should contain no programs
	safe     bool                          // the format is not executable under any name

	runsScripts bool // the format's viewer runs the JavaScript files in it, as a browser would
	findsImages bool // inspect searches for a disk image
}

// Names of the file types that other code refers to.
const (
	typeNamedArchive = "file with an archive extension" // but no archive signature
	typeTNEF         = "winmail.dat"
	typeMessage      = "message"
)

// fileTypes returns the known file types in the order in which they are tried. Detection by signature generally
// precedes detection by name.
func fileTypes() []fileType {
	return []fileType{
		{name: "ZIP file", match: hasMagic("PK\x03\x04", "PK\x05\x06", "PK\x07\x08", "PK00PK\x03\x04"), inspect: (*Inspector).inspectZip},
		{name: typeNamedArchive, match: mayHideNamedArchive, inspect: (*Inspector).inspectNamedArchive},
		{name: "RAR archive", match: hasMagic(rarSignature), inspect: (*Inspector).inspectRAR},
		{name: "7z archive", match: hasMagic(sevenZipSignature), inspect: (*Inspector).inspectSevenZip},
		{name: "gzip file", match: hasMagic(gzipMagic), inspect: (*Inspector).inspectGzip},
		{name: "bzip2 file", match: isBzip2, inspect: (*Inspector).inspectBzip2},
		{name: "xz file", match: hasMagic("\xFD7zXZ\x00"), inspect: (*Inspector).inspectXZ},
		{name: "Zstandard file", match: isZstd, inspect: (*Inspector).inspectZstd},
		{name: "tar archive", match: isTar, inspect: (*Inspector).inspectTar},
		{name: "archive", match: isOtherArchive, inspect: (*Inspector).inspectOtherArchive},
		{name: typeNamedArchive, match: hasArchiveExt, inspect: (*Inspector).inspectNamedArchive},

		{name: "Office document", match: hasMagic("\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"), inspect: (*Inspector).inspectOLE, document: true},
		{name: "Excel sheet", match: isBIFF, inspect: (*Inspector).inspectBIFF, document: true},
		{name: "SYLK sheet", match: isSYLK, inspect: (*Inspector).inspectSYLK, document: true},
		{name: "Access database", match: hasMagic("\x00\x01\x00\x00Standard Jet DB", "\x00\x01\x00\x00Standard ACE DB"), inspect: (*Inspector).inspectAccess, document: true},
		{name: "RTF document", match: hasMagic("{\\rt"), inspect: (*Inspector).inspectRTF, document: true},
		{name: "OneNote section", match: hasMagic("\xE4\x52\x5C\x7B\x8C\xD8\xA7\x4D"), inspect: (*Inspector).inspectOneNote, document: true},
		{name: "PDF document", match: isPDF, inspect: (*Inspector).inspectPDF, document: true, safe: true},
		{name: "ActiveMime file", match: hasMagic("ActiveMime"), inspect: (*Inspector).inspectActiveMime, document: true},
		{name: "XML document", match: isXML, inspect: (*Inspector).inspectXML, document: true},

		{name: typeTNEF, match: isTNEF, inspect: (*Inspector).inspectTNEF},
		{name: "uuencoded file", match: isUUEncoded, inspect: (*Inspector).inspectUUEncoded},
		{name: typeMessage, match: isMessage, inspect: (*Inspector).inspectMessage},
		{name: "web page", match: isHTML, inspect: (*Inspector).inspectHTML},
		{name: "archive", match: mayHideArchive, inspect: (*Inspector).inspectHiddenArchive, findsImages: true}, // no signature

		{name: "picture", safe: true, match: hasMagic("\xFF\xD8\xFF", "\x89PNG\r\n", "GIF87a", "GIF89a", "II*\x00", "MM\x00*", "\x00\x00\x01\x00", "8BPS")},
		{name: "audio or video file", safe: true, match: isMedia},
		{name: "AppleDouble file", safe: true, match: hasMagic("\x00\x05\x16\x07")}, // macOS metadata, named after its file or folder
	}
}

// detectType returns the first file type that matches f, or nil if there is none.
func detectType(f *file) *fileType {
	for _, typ := range fileTypes() {
		if typ.match(f) {
			return &typ
		}
	}
	return nil
}

func hasMagic(magics ...string) func(*file) bool {
	return func(f *file) bool {
		for _, magic := range magics {
			if bytes.HasPrefix(f.head, []byte(magic)) {
				return true
			}
		}
		return false
	}
}

func isMedia(f *file) bool {
	return hasMagic("RIFF", "ID3", "OggS", "fLaC", "\x1A\x45\xDF\xA3")(f) || len(f.head) > 12 && string(f.head[4:8]) == "ftyp"
}

// headText returns up to limit bytes from the start of f as lower-case text, without a byte order mark or leading
// white space. UTF-16 is reduced to ASCII.
func (f *file) headText(limit int) string {
	head := f.head[:min(len(f.head), limit)]
	if bytes.HasPrefix(head, []byte("\xFF\xFE")) || bytes.HasPrefix(head, []byte("\xFE\xFF")) { // UTF-16
		head = bytes.ReplaceAll(head[2:], []byte{0}, nil)
	}
	head = bytes.TrimPrefix(head, []byte("\xEF\xBB\xBF"))
	return strings.ToLower(string(bytes.TrimLeft(head, " \t\r\n")))
}

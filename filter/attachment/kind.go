package attachment

import (
	"bytes"
	"strings"
)

// kind is what a file turns out to be.
type kind struct {
	name     string // in words
	is       func(*file) bool
	open     func(*Look, *file) error // nil: nothing can be in it
	document bool                     // people read or fill it in: a program inside is no part of it
	safe     bool                     // no program runs it, whatever it is called
}

// calledPacked is the kind of what only its name calls an archive.
const calledPacked = "file with an archive extension"

// kinds are all that are known, in the order in which they are asked for. What the beginning
// tells comes before what only the name says.
func kinds() []kind {
	return []kind{
		{name: "ZIP file", is: begins("PK\x03\x04", "PK\x05\x06", "PK\x07\x08", "PK00PK\x03\x04"), open: (*Look).zip},
		{name: "RAR archive", is: begins("Rar!\x1A\x07"), open: (*Look).rar},
		{name: "7z archive", is: begins("7z\xBC\xAF\x27\x1C"), open: (*Look).sevenZip},
		{name: "gzip file", is: begins("\x1F\x8B"), open: (*Look).gzip},
		{name: "bzip2 file", is: begins("BZh"), open: (*Look).bzip2},
		{name: "xz file", is: begins("\xFD7zXZ\x00"), open: (*Look).xz},
		{name: "tar archive", is: isTar, open: (*Look).tar},
		{name: "archive", is: isOtherArchive, open: (*Look).otherArchive},
		{name: calledPacked, is: isCalledPacked, open: (*Look).calledPacked},

		{name: "Office document", is: begins("\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"), open: (*Look).compound, document: true},
		{name: "Excel sheet", is: isOldSheet, open: (*Look).oldSheet, document: true},
		{name: "SYLK sheet", is: isSYLK, open: (*Look).sylk, document: true},
		{name: "Access database", is: begins("\x00\x01\x00\x00Standard Jet DB", "\x00\x01\x00\x00Standard ACE DB"), open: (*Look).database, document: true},
		{name: "RTF document", is: begins("{\\rt"), open: (*Look).rtf, document: true},
		{name: "OneNote section", is: begins("\xE4\x52\x5C\x7B\x8C\xD8\xA7\x4D"), open: (*Look).oneNote, document: true},
		{name: "PDF document", is: isPDF, open: (*Look).pdf, document: true, safe: true},
		{name: "ActiveMime file", is: begins("ActiveMime"), open: (*Look).activeMime, document: true},
		{name: "XML document", is: isXML, open: (*Look).xml, document: true},

		{name: "winmail.dat", is: isTNEF, open: (*Look).tnef},
		{name: "uuencoded file", is: isUnixText, open: (*Look).unixText},
		{name: "message", is: isMessage, open: (*Look).message},
		{name: "web page", is: isWebPage, open: (*Look).webPage},
		{name: "archive", is: isHidden, open: (*Look).hidden}, // by its name alone

		{name: "picture", safe: true, is: begins("\xFF\xD8\xFF", "\x89PNG\r\n", "GIF87a", "GIF89a", "II*\x00", "MM\x00*", "\x00\x00\x01\x00", "8BPS")},
		{name: "audio or video file", safe: true, is: isMedia},
	}
}

// kindOf is what a file is; nil: nothing of which more is to be said.
func kindOf(f *file) *kind {
	for _, k := range kinds() {
		if k.is(f) {
			return &k
		}
	}
	return nil
}

func begins(with ...string) func(*file) bool {
	return func(f *file) bool {
		for _, w := range with {
			if bytes.HasPrefix(f.head, []byte(w)) {
				return true
			}
		}
		return false
	}
}

func isMedia(f *file) bool {
	return begins("RIFF", "ID3", "OggS", "fLaC", "\x1A\x45\xDF\xA3")(f) || len(f.head) > 12 && string(f.head[4:8]) == "ftyp"
}

// text is how a text begins, without what may stand before it, as ASCII in small letters.
func (f *file) text(most int) string {
	head := f.head[:min(len(f.head), most)]
	if bytes.HasPrefix(head, []byte("\xFF\xFE")) || bytes.HasPrefix(head, []byte("\xFE\xFF")) { // UTF-16
		head = bytes.ReplaceAll(head[2:], []byte{0}, nil)
	}
	head = bytes.TrimPrefix(head, []byte("\xEF\xBB\xBF"))
	return strings.ToLower(string(bytes.TrimLeft(head, " \t\r\n")))
}

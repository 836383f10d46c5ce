package attachment

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// names is what a file's names tell. If they say different things, what runs counts: nobody knows
// which of them a program takes.
type names struct {
	ext     string   // of the likeliest name, in small letters
	program *program // that a name promises
	classID string
	hides   string // how a name hides that it is one of a program
}

// longGap is a row of spaces behind which people do not see how a name ends.
const longGap = 8

var classID = regexp.MustCompile(`(?i)\.\{[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\}$`)

func namesOf(f *file) (out names) {
	others := 0
	for i, name := range f.names {
		plain := strings.Map(func(r rune) rune {
			if isTrick(r) {
				return -1
			}
			return r
		}, name)
		// Windows leaves out dots and spaces at the end.
		plain = strings.TrimRight(plain, ". \t")
		plain = plain[strings.LastIndexAny(plain, `/\`)+1:]
		if out.classID == "" {
			out.classID = classID.FindString(plain)
		}
		rest, ext := cutExt(plain)
		if i == 0 {
			out.ext = ext
		}
		p := byName(ext)
		if p == nil {
			if !strings.Contains(name, "=?") && !strings.Contains(name, "''") { // else it is one of the others, as it stands in the header
				others++
			}
			continue
		}
		out.program = p
		_, before := cutExt(strings.TrimRight(rest, " \t"))
		switch {
		case strings.ContainsFunc(name, isTurn):
			out.hides = "is disguised with right-to-left text"
		case strings.Contains(rest, strings.Repeat(" ", longGap)):
			out.hides = "is padded with spaces to hide the extension"
		case slices.Contains(documents, before):
			out.hides = "imitates a ." + before + " file"
		}
	}
	if out.program != nil && out.hides == "" && others > 0 {
		out.hides = "is declared inconsistently"
	}
	return out
}

// cutExt cuts the extension off a name, and gives it in small letters.
func cutExt(name string) (rest, ext string) {
	i := strings.LastIndexByte(name, '.')
	if i < 0 {
		return name, ""
	}
	return name[:i], strings.ToLower(strings.TrimSpace(name[i+1:]))
}

// documents are what names of programs pretend.
var documents = strings.Fields("pdf doc docx docm dot dotx rtf txt odt xls xlsx xlsm xlsb csv ods ppt pptx pps ppsx odp jpg jpeg png gif bmp tif tiff heic webp " +
	"mp3 mp4 mov avi wav zip rar 7z htm html xml eml msg vcf ics")

// isTrick are characters that nobody sees, or that change how others are shown.
func isTrick(r rune) bool { return !unicode.IsPrint(r) || isTurn(r) }

// isTurn are those that turn the direction of writing.
func isTurn(r rune) bool { return r >= 0x202A && r <= 0x202E || r >= 0x2066 && r <= 0x2069 }

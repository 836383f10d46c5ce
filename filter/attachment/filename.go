package attachment

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// nameInfo summarizes the names of a file. If they disagree, an executable name takes precedence, because any of
// them may be the one a mail client uses.
type nameInfo struct {
	ext      string       // extension of the most likely name, in lower case
	program  *programType // program type implied by any of the names; nil if there is none
	mixed    bool         // the names imply different program types
	classID  string
	disguise string // describes how a name conceals the program; empty if it does not
}

// minPaddingSpaces is the number of consecutive spaces in a name that is considered to hide its extension.
const minPaddingSpaces = 8

var classIDPattern = regexp.MustCompile(`(?i)\.\{[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\}$`)

func analyzeNames(f *file) (info nameInfo) {
	harmless := 0
	for i, name := range f.names {
		clean := strings.Map(func(r rune) rune {
			if isInvisible(r) {
				return -1
			}
			return r
		}, name)
		// Windows strips trailing dots and spaces.
		clean = strings.TrimRight(clean, ". \t")
		clean = clean[strings.LastIndexAny(clean, `/\`)+1:]
		if info.classID == "" {
			info.classID = classIDPattern.FindString(clean)
		}
		rest, ext := cutExt(clean)
		if i == 0 {
			info.ext = ext
		}
		p := programByExt(ext)
		if p == nil {
			if !isUndecodedName(name) {
				harmless++
			}
			continue
		}
		info.program, info.mixed = p, info.mixed || info.program != nil && info.program.ext != ext
		_, innerExt := cutExt(strings.TrimRight(rest, " \t"))
		switch {
		case strings.ContainsFunc(name, isBidiControl):
			info.disguise = "is disguised with right-to-left text"
		case strings.Contains(rest, strings.Repeat(" ", minPaddingSpaces)):
			info.disguise = "is padded with spaces to hide the extension"
		case slices.Contains(decoyExts, innerExt):
			info.disguise = "imitates a ." + innerExt + " file"
		}
	}
	if info.program != nil && info.disguise == "" && harmless > 0 {
		info.disguise = "is declared inconsistently"
	}
	return info
}

// isUndecodedName reports whether name appears to be the RFC 2047 or RFC 2231 encoding of another name.
func isUndecodedName(name string) bool {
	return strings.Contains(name, "=?") || strings.Contains(name, "''")
}

// cutExt splits name at its last dot, and returns the extension in lower case.
func cutExt(name string) (rest, ext string) {
	i := strings.LastIndexByte(name, '.')
	if i < 0 {
		return name, ""
	}
	return name[:i], strings.ToLower(strings.TrimSpace(name[i+1:]))
}

// decoyExts lists the harmless extensions that disguised programs imitate, as in "invoice.pdf.exe".
var decoyExts = strings.Fields("pdf doc docx docm dot dotx rtf txt odt xls xlsx xlsm xlsb csv ods ppt pptx pps ppsx odp jpg jpeg png gif bmp tif tiff heic webp " +
	"mp3 mp4 mov avi wav zip rar 7z htm html xml eml msg vcf ics")

// isInvisible reports whether r is unprintable or changes how other characters are displayed.
func isInvisible(r rune) bool { return !unicode.IsPrint(r) || isBidiControl(r) }

// isBidiControl reports whether r is a Unicode control character that changes the text direction.
func isBidiControl(r rune) bool { return r >= 0x202A && r <= 0x202E || r >= 0x2066 && r <= 0x2069 }

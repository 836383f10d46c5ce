package attachment

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// nameInfo is what a file's names tell. If they say different things, what runs counts: nobody knows
// which of them a program takes.
type nameInfo struct {
	ext      string       // of the likeliest name, in small letters
	program  *programType // that a name promises
	classID  string
	disguise string // how a name hides that it is one of a program
}

// minPaddingSpaces is a row of spaces behind which people do not see how a name ends.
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
		// Windows leaves out dots and spaces at the end.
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
			if !strings.Contains(name, "=?") && !strings.Contains(name, "''") { // else it is one of the others, as it stands in the header
				harmless++
			}
			continue
		}
		info.program = p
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

// cutExt cuts the extension off a name, and gives it in small letters.
func cutExt(name string) (rest, ext string) {
	i := strings.LastIndexByte(name, '.')
	if i < 0 {
		return name, ""
	}
	return name[:i], strings.ToLower(strings.TrimSpace(name[i+1:]))
}

// decoyExts are what names of programs pretend.
var decoyExts = strings.Fields("pdf doc docx docm dot dotx rtf txt odt xls xlsx xlsm xlsb csv ods ppt pptx pps ppsx odp jpg jpeg png gif bmp tif tiff heic webp " +
	"mp3 mp4 mov avi wav zip rar 7z htm html xml eml msg vcf ics")

// isInvisible are characters that nobody sees, or that change how others are shown.
func isInvisible(r rune) bool { return !unicode.IsPrint(r) || isBidiControl(r) }

// isBidiControl are those that turn the direction of writing.
func isBidiControl(r rune) bool { return r >= 0x202A && r <= 0x202E || r >= 0x2066 && r <= 0x2069 }

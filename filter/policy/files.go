package policy

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail"
)

// ofFiles are the settings about files that customers may not want. Their keys are the classes of
// filter/attachment.
func ofFiles() []Setting {
	out := []Setting{
		{Key: "dos-programs", Group: OfFiles, Does: "DOS programs and batch files"},
		{Key: "dos-renamed", Group: OfFiles, Does: "DOS programs and batch files with a misleading name, such as notes.bak"},
		{Key: "windows-programs", Group: OfFiles, Does: "Windows programs, installers, scripts and shortcuts"},
		{Key: "windows-renamed", Group: OfFiles, Does: "Windows programs, installers, scripts and shortcuts with a misleading name, such as invoice.pdf.exe"},
		{Key: "programs-in-documents", Group: OfFiles, Does: "programs embedded in documents, and other files whose MIME type declares a Windows program"},
		{Key: "html-applications", Group: OfFiles, Does: "HTML applications (HTA), which run with the user's full permissions"},
		{Key: "class-id-names", Group: OfFiles, Does: "file names ending in a Windows class ID, which Windows hides"},
		{Key: "encrypted-files", Group: OfFiles, Does: "password-protected archives and documents, which cannot be scanned"},
		{Key: "unreadable-files", Group: OfFiles, Does: "archives and documents that cannot be inspected: damaged, too large, or in an unsupported format"},
		{Key: "old-macros", Group: OfMacros, Does: "all macros in formats older than Office 2007, such as .doc and .xls"},
		{Key: "new-macros", Group: OfMacros, Does: "all macros in OpenDocument files and in Office 2007 and later formats"},
		{Key: "auto-macros", Group: OfMacros, Default: Off, Does: "macros that run automatically when a document is opened"},
		{Key: "suspicious-macros", Group: OfMacros, Default: Off, Does: "macros that copy themselves, write or delete files, or start programs"},
	}
	for i := range out {
		s := &out[i]
		s.Values, s.Since = []string{Off, On, Strict}, 5
		if s.Default == "" {
			s.Default = On
		}
	}
	return out
}

// Bounds of what is said of files, in bytes.
const (
	maxTold  = 300 // of a message: a row of the history keeps no more
	maxPlace = 110 // of the names of one file and of those that it lies in
	maxIs    = 130 // of what it is
)

// Within stands between a file and what lies in it.
const Within = " › "

// kept are files of one kind for which a verdict is given.
type kept struct {
	is, setting string
	files       []string
}

// told names the files for which a verdict is given, each with its setting: of every kind one,
// and of the others as many as there is room for.
func (r *Rules) told(findings []Finding, v Verdict) string {
	var kinds []kept
	total := 0
	for i := range findings {
		f := &findings[i]
		if f.Class != HasFile || r.Files[f.Setting] != v {
			continue
		}
		total++
		file, is := f.place()
		at := slices.IndexFunc(kinds, func(k kept) bool { return k.is == is && k.setting == f.Setting })
		if at < 0 {
			at = len(kinds)
			kinds = append(kinds, kept{is: is, setting: f.Setting})
		}
		kinds[at].files = append(kinds[at].files, file)
	}
	shown := make([]int, len(kinds))
	text := ""
	more := func(kind int) bool {
		shown[kind]++
		t := say(kinds, shown, total)
		if len(t) > maxTold && text != "" {
			shown[kind]--
			return false
		}
		text = t
		return true
	}
	for i := range kinds {
		more(i)
	}
	for i := range kinds {
		for shown[i] > 0 && shown[i] < len(kinds[i].files) && more(i) {
		}
	}
	return text
}

// say tells so many files of each kind, and how many there are beside them.
func say(kinds []kept, shown []int, total int) string {
	var out []string
	for i, k := range kinds {
		if total -= shown[i]; shown[i] == 0 {
			continue
		}
		text := strings.Join(k.files[:shown[i]], ", ")
		if shown[i] > 1 {
			text += ": each"
		}
		out = append(out, strings.TrimSpace(text+" "+k.is)+" ["+k.setting+"]")
	}
	if total > 0 {
		out = append(out, fmt.Sprintf("and %d more", total))
	}
	return strings.Join(out, "; ")
}

// place is where a file lies, and what it is. A stranger's name must not look like a setting.
func (f *Finding) place() (file, is string) {
	file, is = f.File, strings.TrimPrefix(f.Note, f.File+" ")
	if file == "" {
		file, is = f.Note, ""
	}
	for _, s := range fileSettings {
		file = strings.ReplaceAll(file, "["+s.Key+"]", "{"+s.Key+"}")
	}
	if names := strings.Split(file, Within); len(file) > maxPlace && len(names) > 1 {
		last := names[len(names)-1]
		if file = names[0] + Within + "…" + Within + last; len(file) > maxPlace {
			file = "…" + Within + last
		}
	}
	return clip(file, maxPlace), clip(is, maxIs)
}

// clip takes the middle out of a text that is longer than so many bytes: a name ends with what
// it is one of.
func clip(s string, most int) string {
	if len(s) <= most {
		return s
	}
	head, tail := most-most/4-len("…"), len(s)-most/4
	for !utf8.RuneStart(s[head]) {
		head--
	}
	for tail < len(s) && !utf8.RuneStart(s[tail]) {
		tail++
	}
	return s[:head] + "…" + s[tail:]
}

// FileSettings are the keys of the settings for which a message was kept or refused, as the words
// for that (Ruling.Why) name them.
func FileSettings(why string) (keys []string) {
	for _, s := range fileSettings {
		if strings.Contains(why, "["+s.Key+"]") {
			keys = append(keys, s.Key)
		}
	}
	return keys
}

// refusedFile tells a sender which files the recipient does not take. Replies are ASCII.
func refusedFile(why string) mail.Reply {
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "the recipient does not accept this file type: " + ascii(why)}
}

// ascii is a text with a ? for each letter that not everybody can show.
func ascii(s string) string {
	s = strings.NewReplacer("›", ">", "…", "...").Replace(s)
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s)
}

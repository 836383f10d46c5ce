// Package attachment looks into files that strangers send, and says what their recipient may not
// want: programs, macros, and what keeps others from looking. It goes by what a file is, and by
// its name only where that is all there is.
//
// It is pure: see CONTRIBUTING.md. But what it opens files with can neither be stopped nor be
// trusted with memory, so filter/attachment/worker runs it in processes of its own.
package attachment

import (
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Class is a kind of thing that a customer may not want. Its text is the key of the setting that
// says so (filter/policy).
type Class string

// The classes.
const (
	DOSProgram       Class = "dos-programs"
	DOSRenamed       Class = "dos-renamed"
	WindowsProgram   Class = "windows-programs"
	WindowsRenamed   Class = "windows-renamed"
	DocumentProgram  Class = "programs-in-documents"
	HTMLApplication  Class = "html-applications"
	ClassIDName      Class = "class-id-names"
	Encrypted        Class = "encrypted-files"  // nobody can look inside without the password
	Closed           Class = "unreadable-files" // damaged, too large, or of a kind that is not known here
	OldMacros        Class = "old-macros"
	NewMacros        Class = "new-macros"
	AutoMacros       Class = "auto-macros"
	SuspiciousMacros Class = "suspicious-macros"
)

// Classes are all of them, in the order of the settings.
func Classes() []Class {
	return []Class{DOSProgram, DOSRenamed, WindowsProgram, WindowsRenamed, DocumentProgram, HTMLApplication, ClassIDName, Encrypted, Closed,
		OldMacros, NewMacros, AutoMacros, SuspiciousMacros}
}

// Attachment is what a message says of a file.
type Attachment struct {
	Names []string `json:"names"` // under which programs may save it, the likeliest first
	Type  string   `json:"type"`  // media type, in lower case
}

// Finding is something that a recipient may not want.
type Finding struct {
	Path  []string `json:"path"` // names of the file and of those that it lies in, the outermost first
	Class Class    `json:"class"`
	What  string   `json:"what"`            // of the file, such as "is a Windows program"
	Limit bool     `json:"limit,omitempty"` // of Closed: the cause is a limit of the inspection, not damage or an unknown format
}

// Limits bound the look at all files of a message together. What is beyond them is Closed.
type Limits struct {
	Depth int                  // files in files
	Files int                  // of all depths
	Bytes int64                // that are unpacked
	Held  int64                // of them in memory at a time
	Time  time.Duration        // of a processor, beside TimeFor each attachment
	Spent func() time.Duration // how much of it was used
}

// Usual are the limits for strangers' mail.
func Usual() Limits {
	return Limits{Depth: 10, Files: 10_000, Bytes: 1 << 30, Held: 64 << 20, Time: 2 * time.Second}
}

// TimeFor is how much longer a look may take for an attachment of so many bytes: what is packed well
// takes longer the more there is of it. Bombs are small.
func TimeFor(size int64) time.Duration { return time.Duration(max(size, 0)) * 100 * time.Nanosecond }

// maxFindings of a message are told; nobody reads more. Beyond them the first of each class counts
// still, for a customer may let in all of the others.
const maxFindings = 100

// Look is one look at the files of a message.
type Look struct {
	limits Limits
	files  int
	bytes  int64
	stated int64 // bytes of files in archives, as these say
	held   int64
	found  []Finding
	over   error // the limit that was reached: nothing is opened any more
}

// Begin begins one.
func Begin(l Limits) *Look { return &Look{limits: l} }

// Findings are all of them up to here.
func (l *Look) Findings() []Finding { return l.found }

// Open looks into an attachment that Glance wants opened. size is how long its content may be.
func (l *Look) Open(a Attachment, size int64, content io.Reader) {
	l.limits.Time += TimeFor(size)
	f := &file{names: a.Names, mime: a.Type, size: size, r: content}
	if err := f.peek(); err != nil {
		_ = l.fails(f, err)
		return
	}
	f.kind = kindOf(f)
	_ = l.open(f) // a limit, which is noted
}

// finds notes something about a file, once.
func (l *Look) finds(f *file, c Class, what string) {
	l.add(Finding{Path: f.path(), Class: c, What: shown(what, maxWhat)})
}

// findsLimit notes that a limit kept a file from being inspected.
func (l *Look) findsLimit(f *file, what string) {
	one := Finding{Path: f.path(), Class: Closed, What: shown(what, maxWhat)}
	l.found[l.add(one)].Limit = true
}

// add returns the index of the finding, or of an earlier finding that makes it redundant.
func (l *Look) add(one Finding) int {
	full := len(l.found) >= maxFindings
	i := slices.IndexFunc(l.found, func(o Finding) bool {
		return o.Class == one.Class && (full || slices.Equal(o.Path, one.Path))
	})
	if i < 0 {
		i, l.found = len(l.found), append(l.found, one)
	}
	return i
}

// has reports whether something of a class was found in a file.
func (l *Look) has(f *file, c Class) bool {
	return slices.ContainsFunc(l.found, func(o Finding) bool { return o.Class == c && slices.Equal(o.Path, f.path()) })
}

// What is shown of a name, and said of a file, in bytes.
const (
	maxName = 80
	maxWhat = 200
)

// shownName is the name of a file. What is left of a long one has its end, which tells most.
func shownName(s string) string {
	const end = 20
	s = shown(s, 4*maxName)
	if len(s) <= maxName {
		return s
	}
	from := len(s) - end
	for !utf8.RuneStart(s[from]) {
		from--
	}
	return shown(s, maxName-end) + s[from:]
}

// shown is text of strangers on one line, without what changes how others are shown.
func shown(s string, most int) string {
	s = strings.ToValidUTF8(s, "?")
	s = strings.Map(func(r rune) rune {
		if isTrick(r) {
			return '?'
		}
		return r
	}, s)
	if len(s) <= most {
		return s
	}
	end := most
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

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
	Unreadable       Class = "unreadable-files" // damaged, too large, or of a kind that is not known here
	OldMacros        Class = "old-macros"
	NewMacros        Class = "new-macros"
	AutoMacros       Class = "auto-macros"
	SuspiciousMacros Class = "suspicious-macros"
)

// Classes are all of them, in the order of the settings.
func Classes() []Class {
	return []Class{DOSProgram, DOSRenamed, WindowsProgram, WindowsRenamed, DocumentProgram, HTMLApplication, ClassIDName, Encrypted, Unreadable,
		OldMacros, NewMacros, AutoMacros, SuspiciousMacros}
}

// Attachment is what a message says of a file.
type Attachment struct {
	Names []string `json:"names"` // under which programs may save it, the likeliest first
	Type  string   `json:"type"`  // media type, in lower case
}

// Finding is something that a recipient may not want.
type Finding struct {
	Path        []string `json:"path"` // names of the file and of those that it lies in, the outermost first
	Class       Class    `json:"class"`
	Description string   `json:"what"`            // of the file, such as "is a Windows program"
	Limit       bool     `json:"limit,omitempty"` // of Closed: the cause is a limit of the inspection, not damage or an unknown format
}

// Limits bound the look at all files of a message together. What is beyond them is Closed.
type Limits struct {
	Depth   int                  // files in files
	Files   int                  // of all depths
	Bytes   int64                // that are unpacked
	Memory  int64                // of them in memory at a time
	Time    time.Duration        // of a processor, beside ExtraTime each attachment
	CPUTime func() time.Duration // how much of it was used
}

// DefaultLimits are the limits for strangers' mail.
func DefaultLimits() Limits {
	return Limits{Depth: 10, Files: 10_000, Bytes: 1 << 30, Memory: 64 << 20, Time: 2 * time.Second}
}

// ExtraTime is how much longer a look may take for an attachment of so many bytes: what is packed well
// takes longer the more there is of it. Bombs are small.
func ExtraTime(size int64) time.Duration { return time.Duration(max(size, 0)) * 100 * time.Nanosecond }

// maxFindings of a message are told; nobody reads more. Beyond them the first of each class counts
// still, for a customer may let in all of the others.
const maxFindings = 100

// Inspector is one look at the files of a message.
type Inspector struct {
	limits   Limits
	files    int
	bytes    int64
	declared int64 // bytes of files in archives, as these say
	buffered int64
	findings []Finding
	limitErr error // the limit that was reached: nothing is opened any more
}

// NewInspector begins one.
func NewInspector(limits Limits) *Inspector { return &Inspector{limits: limits} }

// Findings are all of them up to here.
func (ins *Inspector) Findings() []Finding { return ins.findings }

// Inspect looks into an attachment that Glance wants opened. size is how long its content may be.
func (ins *Inspector) Inspect(a Attachment, size int64, content io.Reader) {
	ins.limits.Time += ExtraTime(size)
	f := &file{names: a.Names, mime: a.Type, size: size, r: content}
	if err := f.readHead(); err != nil {
		_ = ins.reportError(f, err)
		return
	}
	f.typ = detectType(f)
	_ = ins.inspectContent(f) // a limit, which is noted
}

// report notes something about a file, once.
func (ins *Inspector) report(f *file, c Class, desc string) {
	ins.addFinding(Finding{Path: f.path(), Class: c, Description: sanitizeText(desc, maxDescriptionLen)})
}

// reportLimit notes that a limit kept a file from being inspected.
func (ins *Inspector) reportLimit(f *file, desc string) {
	finding := Finding{Path: f.path(), Class: Unreadable, Description: sanitizeText(desc, maxDescriptionLen)}
	ins.findings[ins.addFinding(finding)].Limit = true
}

// addFinding returns the index of the finding, or of an earlier finding that makes it redundant.
func (ins *Inspector) addFinding(finding Finding) int {
	full := len(ins.findings) >= maxFindings
	i := slices.IndexFunc(ins.findings, func(o Finding) bool {
		return o.Class == finding.Class && (full || slices.Equal(o.Path, finding.Path))
	})
	if i < 0 {
		i, ins.findings = len(ins.findings), append(ins.findings, finding)
	}
	return i
}

// hasFinding reports whether something of a class was found in a file.
func (ins *Inspector) hasFinding(f *file, c Class) bool {
	return slices.ContainsFunc(ins.findings, func(o Finding) bool { return o.Class == c && slices.Equal(o.Path, f.path()) })
}

// What is shown of a name, and said of a file, in bytes.
const (
	maxNameLen        = 80
	maxDescriptionLen = 200
)

// displayName is the name of a file. What is left of a long one has its end, which tells most.
func displayName(s string) string {
	const tailLen = 20
	s = sanitizeText(s, 4*maxNameLen)
	if len(s) <= maxNameLen {
		return s
	}
	from := len(s) - tailLen
	for !utf8.RuneStart(s[from]) {
		from--
	}
	return sanitizeText(s, maxNameLen-tailLen) + s[from:]
}

// sanitizeText is text of strangers on one line, without what changes how others are shown.
func sanitizeText(s string, limit int) string {
	s = strings.ToValidUTF8(s, "?")
	s = strings.Map(func(r rune) rune {
		if isInvisible(r) {
			return '?'
		}
		return r
	}, s)
	if len(s) <= limit {
		return s
	}
	end := limit
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

// Package attachment inspects untrusted attachments for content that a recipient may want to block: executables,
// macros, and encrypted or unreadable files. It identifies a file by its content, and by its name only if the
// content is inconclusive.
//
// [Classify] checks the names and first bytes of an [Attachment]. An [Inspector] opens archives and documents
// recursively, within [Limits]. Both produce [Finding] values, each with a [Class].
//
// The package is deterministic and does no I/O of its own (see CONTRIBUTING.md). However, the libraries that it
// uses cannot be interrupted and do not limit their memory use, so filter/attachment/worker runs it in separate
// processes.
package attachment

import (
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Class is a category of content that a customer can block. Its value is the key of the corresponding setting in
// filter/policy.
type Class string

// The classes of findings.
const (
	DOSProgram       Class = "dos-programs"
	DOSRenamed       Class = "dos-renamed"
	WindowsProgram   Class = "windows-programs"
	WindowsRenamed   Class = "windows-renamed"
	DocumentProgram  Class = "programs-in-documents"
	HTMLApplication  Class = "html-applications"
	ClassIDName      Class = "class-id-names"
	Encrypted        Class = "encrypted-files"  // cannot be inspected without a password
	Unreadable       Class = "unreadable-files" // damaged, too large, or in an unsupported format
	OldMacros        Class = "old-macros"
	NewMacros        Class = "new-macros"
	AutoMacros       Class = "auto-macros"
	SuspiciousMacros Class = "suspicious-macros"
)

// Classes returns all classes, in the order of their filter settings.
func Classes() []Class {
	return []Class{DOSProgram, DOSRenamed, WindowsProgram, WindowsRenamed, DocumentProgram, HTMLApplication, ClassIDName, Encrypted, Unreadable,
		OldMacros, NewMacros, AutoMacros, SuspiciousMacros}
}

// Attachment is the metadata that a message declares for an attached file.
type Attachment struct {
	Names []string `json:"names"` // names under which mail clients may save it, most likely first
	Type  string   `json:"type"`  // media type, in lower case
	// Returned is set if the attachment is, or is part of, the original message in a bounce or report. It is then
	// not Unreadable merely because it is truncated.
	Returned bool `json:"returned,omitempty"`
}

// Finding describes content in a file that a recipient may want to block.
type Finding struct {
	Path        []string `json:"path"` // names of the enclosing files, outermost first, then of the file itself
	Class       Class    `json:"class"`
	Description string   `json:"what"` // follows the file name, as in "is a Windows program"
	// Limit is set if an Unreadable finding is caused by an inspection limit, not by damage or an unsupported
	// format.
	Limit bool `json:"limit,omitempty"`
}

// Limits bounds the inspection of all files of one message together. Content beyond the limits is reported as
// Unreadable.
type Limits struct {
	Depth   int                  // nesting depth of files
	Files   int                  // number of nested files at all depths
	Bytes   int64                // total decompressed bytes
	Memory  int64                // bytes buffered in memory at one time
	Time    time.Duration        // CPU time; each attachment adds its ExtraTime
	CPUTime func() time.Duration // returns the CPU time used so far; nil disables the time limit
}

// DefaultLimits returns the limits for untrusted mail.
func DefaultLimits() Limits {
	return Limits{Depth: 10, Files: 10_000, Bytes: 1 << 30, Memory: 64 << 20, Time: 2 * time.Second}
}

// ExtraTime returns the additional CPU time allowed for an attachment of size bytes. A large, well-compressed file
// legitimately takes longer, whereas decompression bombs are small.
func ExtraTime(size int64) time.Duration { return time.Duration(max(size, 0)) * 100 * time.Nanosecond }

// maxFindings limits the findings reported for a message. Beyond it, the first finding of each class is still
// reported, because the customer may allow all the classes found before.
const maxFindings = 100

// Inspector inspects the attachments of one message and collects the findings.
type Inspector struct {
	limits   Limits
	files    int
	bytes    int64
	declared int64 // sum of the declared sizes of archive members
	buffered int64
	findings []Finding
	limitErr error // the limit that was exceeded; once set, no more files are opened
	returned bool  // Attachment.Returned of the current attachment
}

// NewInspector returns an Inspector for one message.
func NewInspector(limits Limits) *Inspector { return &Inspector{limits: limits} }

// Findings returns the findings so far.
func (ins *Inspector) Findings() []Finding { return ins.findings }

// Inspect inspects the content of an attachment for which Classify returned needsInspection. size is an upper
// estimate of the content's length.
func (ins *Inspector) Inspect(a Attachment, size int64, content io.Reader) {
	ins.limits.Time += ExtraTime(size)
	ins.returned = a.Returned
	f := &file{names: a.Names, mime: a.Type, size: size, r: content}
	if err := f.readHead(); err != nil {
		_ = ins.reportError(f, err)
		return
	}
	f.typ = detectType(f)
	_ = ins.inspectContent(f) // an exceeded limit is already recorded as a finding
}

// report adds a finding for f, unless f already has one of class c.
func (ins *Inspector) report(f *file, c Class, desc string) {
	ins.addFinding(Finding{Path: f.path(), Class: c, Description: sanitizeText(desc, maxDescriptionLen)})
}

// reportLimit adds a finding that a limit prevented the inspection of f.
func (ins *Inspector) reportLimit(f *file, desc string) {
	finding := Finding{Path: f.path(), Class: Unreadable, Description: sanitizeText(desc, maxDescriptionLen)}
	ins.findings[ins.addFinding(finding)].Limit = true
}

// addFinding adds a finding and returns its index. If an earlier finding makes it redundant, it returns the index
// of that finding instead.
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

// hasFinding reports whether f has a finding of class c.
func (ins *Inspector) hasFinding(f *file, c Class) bool {
	return slices.ContainsFunc(ins.findings, func(o Finding) bool { return o.Class == c && slices.Equal(o.Path, f.path()) })
}

// Maximum lengths in bytes of a file name and a description in a Finding.
const (
	maxNameLen        = 80
	maxDescriptionLen = 200
)

// displayName sanitizes a file name for display. It shortens a long name in the middle, because the extension
// matters most.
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

// sanitizeText makes untrusted text safe to display on one line. It replaces invalid UTF-8, unprintable characters
// and bidirectional controls with "?". Text longer than limit bytes is truncated with an ellipsis.
func sanitizeText(s string, limit int) string {
	return mail.Shorten(mail.ReplaceUnprintable(strings.ToValidUTF8(s, "?"), '?'), limit, "…")
}

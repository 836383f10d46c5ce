package policy

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// newFileSettings returns the settings for file types that customers can block. Their keys are the classes of
// filter/attachment.
func newFileSettings() []Setting {
	out := []Setting{
		{Key: "dos-programs", Group: GroupFiles, Description: "DOS programs and batch files"},
		{Key: "dos-renamed", Group: GroupFiles, Description: "DOS programs and batch files with a misleading name, such as notes.bak"},
		{Key: "windows-programs", Group: GroupFiles, Description: "Windows programs, installers, scripts and shortcuts"},
		{Key: "windows-renamed", Group: GroupFiles, Description: "Windows programs, installers, scripts and shortcuts with a misleading name, such as invoice.pdf.exe"},
		{Key: "programs-in-documents", Group: GroupFiles, Description: "programs embedded in documents, and other files whose MIME type declares a Windows program"},
		{Key: "html-applications", Group: GroupFiles, Description: "HTML applications (HTA), which run with the user's full permissions"},
		{Key: "class-id-names", Group: GroupFiles, Description: "file names ending in a Windows class ID, which Windows hides"},
		{Key: "encrypted-files", Group: GroupFiles, Description: "password-protected archives and documents, which cannot be scanned"},
		{Key: "unreadable-files", Group: GroupFiles, Description: "archives and documents that cannot be inspected: damaged, too large, or in an unsupported format"},
		{Key: "old-macros", Group: GroupMacros, Description: "all macros in formats older than Office 2007, such as .doc and .xls"},
		{Key: "new-macros", Group: GroupMacros, Description: "all macros in OpenDocument files and in Office 2007 and later formats"},
		{Key: "auto-macros", Group: GroupMacros, Default: Off, Description: "macros that run automatically when a document is opened"},
		{Key: "suspicious-macros", Group: GroupMacros, Default: Off, Description: "macros that copy themselves, write or delete files, or start programs"},
	}
	for i := range out {
		s := &out[i]
		s.Values, s.MinVersion = []string{Off, On, Strict}, 5
		if s.Default == "" {
			s.Default = On
		}
	}
	return out
}

// Limits on the description of blocked files, in bytes.
const (
	maxFileReasonLen = 300 // per message; the most that a history record stores
	maxFilePathLen   = 110 // a file's name, including its enclosing archives
	maxFileDescLen   = 130 // the description of its type
)

// PathSeparator separates the name of a container from that of a file inside it.
const PathSeparator = " › "

// fileGroup is a set of files with the same description and setting.
type fileGroup struct {
	desc, setting string
	files         []string
}

// describeFiles lists the files that cause verdict v, with their settings. It names one file per group first, and
// then as many more as fit in maxFileReasonLen.
func (r *Rules) describeFiles(findings []Finding, v Verdict) string {
	var groups []fileGroup
	total := 0
	for i := range findings {
		f := &findings[i]
		if f.Class != HasFile || r.Files[f.Setting] != v {
			continue
		}
		total++
		file, desc := f.pathAndDesc()
		idx := slices.IndexFunc(groups, func(g fileGroup) bool { return g.desc == desc && g.setting == f.Setting })
		if idx < 0 {
			idx = len(groups)
			groups = append(groups, fileGroup{desc: desc, setting: f.Setting})
		}
		groups[idx].files = append(groups[idx].files, file)
	}
	shown := make([]int, len(groups))
	text := ""
	showOneMore := func(group int) bool {
		shown[group]++
		t := formatFileGroups(groups, shown, total)
		if len(t) > maxFileReasonLen && text != "" {
			shown[group]--
			return false
		}
		text = t
		return true
	}
	for i := range groups {
		showOneMore(i)
	}
	for i := range groups {
		for shown[i] > 0 && shown[i] < len(groups[i].files) && showOneMore(i) {
		}
	}
	return text
}

// formatFileGroups formats the first shown[i] files of each group, followed by the number of omitted files.
func formatFileGroups(groups []fileGroup, shown []int, total int) string {
	var out []string
	for i, g := range groups {
		if total -= shown[i]; shown[i] == 0 {
			continue
		}
		text := strings.Join(g.files[:shown[i]], ", ")
		if shown[i] > 1 {
			text += ": each"
		}
		// A description can quote too, such as the name of a macro.
		out = append(out, mail.MarkContent(strings.TrimSpace(text+" "+g.desc))+" ["+g.setting+"]")
	}
	if total > 0 {
		out = append(out, fmt.Sprintf("and %d more", total))
	}
	return strings.Join(out, "; ")
}

// pathAndDesc returns a file's shortened path and description. It escapes anything in the sender-chosen name that
// looks like a setting.
func (f *Finding) pathAndDesc() (file, desc string) { //textmatch: layout
	file, desc = f.File, strings.TrimPrefix(f.Note, f.File+" ")
	if file == "" {
		file, desc = f.Note, ""
	}
	for _, s := range fileSettings {
		file = strings.ReplaceAll(file, "["+s.Key+"]", "{"+s.Key+"}")
	}
	if names := strings.Split(file, PathSeparator); len(file) > maxFilePathLen && len(names) > 1 {
		last := names[len(names)-1]
		if file = names[0] + PathSeparator + "…" + PathSeparator + last; len(file) > maxFilePathLen {
			file = "…" + PathSeparator + last
		}
	}
	return mail.ShortenMiddle(file, maxFilePathLen, maxFilePathLen/4), mail.ShortenMiddle(desc, maxFileDescLen, maxFileDescLen/4)
}

// blockingSettings returns the value of Decision.Files for the files that cause verdict v.
func (r *Rules) blockingSettings(findings []Finding, v Verdict) string {
	var keys []string
	for _, s := range fileSettings {
		hasFile := func(f Finding) bool { return f.Class == HasFile && f.Setting == s.Key }
		if r.Files[s.Key] == v && slices.ContainsFunc(findings, hasFile) {
			keys = append(keys, s.Key)
		}
	}
	return strings.Join(keys, ",")
}

// fileRejection returns the reply that names the files the recipient does not accept. Replies must be ASCII.
func fileRejection(reason string) mail.Reply {
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "the recipient does not accept this file type: " + toASCII(reason)}
}

// toASCII replaces the characters that are not printable ASCII, mostly with '?'.
func toASCII(s string) string {
	return mail.PrintableASCII(strings.NewReplacer("›", ">", "…", "...").Replace(s))
}

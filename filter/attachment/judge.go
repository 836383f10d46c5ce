package attachment

import "slices"

// Head is how much of an attachment Glance wants to see.
const Head = headSize

// Glance says what the name and the beginning of an attachment tell, and whether it must be
// opened to know more.
func Glance(a Attachment, head []byte) (found []Finding, open bool) {
	f := &file{names: a.Names, mime: a.Type, head: head}
	f.kind = kindOf(f)
	l := &Look{}
	l.judge(f)
	return l.found, f.kind != nil && f.kind.open != nil
}

// judge finds what a file is, without a look inside.
func (l *Look) judge(f *file) {
	names := namesOf(f)
	if names.classID != "" {
		l.finds(f, ClassIDName, "has a name ending in a Windows class ID, which Windows hides but uses to open the file")
	}
	if isHTMLApplication(f, names) {
		l.finds(f, HTMLApplication, isApplication)
		return
	}
	p := programOf(f)
	switch {
	case p != nil && f.inDocument():
		l.finds(f, DocumentProgram, "is "+p.what+" inside a document")
	case p != nil:
		l.isProgram(f, p, names)
	case names.program == nil || !names.program.text && f.kind != nil && f.kind.safe:
		if isProgramType(f.mime) && f.kind == nil && !isText(f.head) {
			l.finds(f, DocumentProgram, "is declared as a Windows program ("+f.mime+")")
		}
	case names.program.ext == "com" && (f.kind != nil || isText(f.head)): // the end of a domain's name
	case names.program.ext == "sys" && isText(f.head): // config.sys
	case f.inDocument():
		l.finds(f, DocumentProgram, "is named as "+names.program.what+" inside a document")
	default:
		l.isProgram(f, names.program, names)
	}
}

// isProgram finds a program, and whether its name tells that it is one.
func (l *Look) isProgram(f *file, p *program, names names) {
	renamed := map[Class]Class{DOSProgram: DOSRenamed, WindowsProgram: WindowsRenamed}
	switch {
	case names.program == nil:
		l.finds(f, renamed[p.class], "is "+p.what+" with a misleading name")
	case names.hides != "":
		l.finds(f, renamed[p.class], "is "+p.what+" whose name "+names.hides)
	default:
		l.finds(f, p.class, "is "+p.what)
	}
}

// isProgramType reports whether a media type is one of Windows programs. Web shops give it to
// anything that is to be saved, so it counts only where nothing else tells.
func isProgramType(mime string) bool {
	return slices.Contains([]string{"application/x-msdownload", "application/x-msdos-program", "application/x-dosexec", "application/x-ms-installer",
		"application/x-exe", "application/exe", "application/x-winexe", "application/vnd.microsoft.portable-executable"}, mime)
}

func isHTMLApplication(f *file, n names) bool {
	return n.ext == "hta" || f.mime == "application/hta"
}

// isText reports whether the beginning of a file is one of a text.
func isText(head []byte) bool {
	return !slices.ContainsFunc(head, func(c byte) bool {
		return c < ' ' && c != '\t' && c != '\r' && c != '\n' && c != '\f' && c != 0x1A && c != 0x1B
	})
}

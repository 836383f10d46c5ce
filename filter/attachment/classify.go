package attachment

import "slices"

// HeadSize is how much of an attachment Glance wants to see.
const HeadSize = headSize

// Classify says what the name and the beginning of an attachment tell, and whether it must be
// opened to know more.
func Classify(a Attachment, head []byte) (findings []Finding, needsInspection bool) {
	f := &file{names: a.Names, mime: a.Type, head: head}
	f.typ = detectType(f)
	ins := &Inspector{}
	ins.classify(f)
	return ins.findings, f.typ != nil && f.typ.inspect != nil
}

// classify finds what a file is, without a look inside.
func (ins *Inspector) classify(f *file) {
	names := analyzeNames(f)
	if names.classID != "" {
		ins.report(f, ClassIDName, "has a name ending in a Windows class ID, which Windows hides but uses to open the file")
	}
	if isHTMLApplication(f, names) {
		ins.report(f, HTMLApplication, htaDescription)
		return
	}
	p := detectProgram(f)
	switch {
	case p != nil && f.inDocument():
		ins.report(f, DocumentProgram, "is "+p.desc+" inside a document")
	case p != nil:
		ins.reportProgram(f, p, names)
	case names.program == nil || !names.program.anyContent && f.typ != nil && f.typ.safe:
		if isProgramType(f.mime) && f.typ == nil && !isText(f.head) {
			ins.report(f, DocumentProgram, "is declared as a Windows program ("+f.mime+")")
		}
	case names.program.ext == "com" && (f.typ != nil || isText(f.head)): // the end of a domain's name
	case names.program.ext == "sys" && isText(f.head): // config.sys
	case f.inDocument():
		ins.report(f, DocumentProgram, "is named as "+names.program.desc+" inside a document")
	default:
		ins.reportProgram(f, names.program, names)
	}
}

// reportProgram finds a program, and whether its name tells that it is one.
func (ins *Inspector) reportProgram(f *file, p *programType, names nameInfo) {
	renamed := map[Class]Class{DOSProgram: DOSRenamed, WindowsProgram: WindowsRenamed}
	switch {
	case names.program == nil:
		ins.report(f, renamed[p.class], "is "+p.desc+" with a misleading name")
	case names.disguise != "":
		ins.report(f, renamed[p.class], "is "+p.desc+" whose name "+names.disguise)
	default:
		ins.report(f, p.class, "is "+p.desc)
	}
}

// isProgramType reports whether a media type is one of Windows programs. Web shops give it to
// anything that is to be saved, so it counts only where nothing else tells.
func isProgramType(mime string) bool {
	return slices.Contains([]string{"application/x-msdownload", "application/x-msdos-program", "application/x-dosexec", "application/x-ms-installer",
		"application/x-exe", "application/exe", "application/x-winexe", "application/vnd.microsoft.portable-executable"}, mime)
}

func isHTMLApplication(f *file, n nameInfo) bool {
	return n.ext == "hta" || f.mime == "application/hta"
}

// isText reports whether the beginning of a file is one of a text.
func isText(head []byte) bool {
	return !slices.ContainsFunc(head, func(c byte) bool {
		return c < ' ' && c != '\t' && c != '\r' && c != '\n' && c != '\f' && c != 0x1A && c != 0x1B
	})
}

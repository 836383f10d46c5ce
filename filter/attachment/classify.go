package attachment

import "slices"

// HeadSize is the number of leading bytes of an attachment that Classify needs.
const HeadSize = headSize

// Classify returns the findings that follow from an attachment's names, media type and first bytes. needsInspection
// reports whether the content must also be passed to Inspector.Inspect.
func Classify(a Attachment, head []byte) (findings []Finding, needsInspection bool) {
	f := &file{names: a.Names, mime: a.Type, head: head}
	f.typ = detectType(f)
	ins := &Inspector{}
	ins.classify(f)
	return ins.findings, f.typ != nil && f.typ.inspect != nil
}

// IsDisguisedAsMessage reports whether an attachment that is declared as a message can also be opened in another way,
// for example as an archive. Inspecting its MIME parts is then not enough. Inspector.Inspect covers both.
func IsDisguisedAsMessage(a Attachment, head []byte) bool {
	f := &file{names: a.Names, mime: a.Type, head: head}
	f.typ = detectType(f)
	return f.isFileAndMessage()
}

// Wrapper is a file format that wraps the text and attachments of a message.
type Wrapper int

// The wrappers.
const (
	NoWrapper  Wrapper = iota
	TNEF               // winmail.dat; see package tnef
	SignedData         // smime.p7m; see SignedContent
)

// DetectWrapper returns the wrapper format in which an Inspector opens an attachment. Webmail unpacks only these
// attachments, so that it offers no file that the filter has not seen.
func DetectWrapper(a Attachment, head []byte) Wrapper {
	f := &file{names: a.Names, mime: a.Type, head: head}
	if !isTNEF(f) && !isSignedData(head) {
		return NoWrapper
	}
	switch detectType(f).name {
	case typeTNEF:
		return TNEF
	case typeMessage:
		return SignedData
	}
	return NoWrapper
}

// CoversName reports whether the inspection of an attachment also holds if the file is saved under another name. For
// example, a file with an archive at its end is opened only if it is named as an archive.
func CoversName(a Attachment, head []byte, name string) bool {
	if len(a.Names) > 0 && a.Names[0] == name {
		return true
	}
	before := &file{names: a.Names, mime: a.Type, head: head}
	after := &file{names: append([]string{name}, a.Names...), mime: a.Type, head: head}
	if before.packageMarker() != "" && after.packageMarker() == "" {
		return false
	}
	inspected, renamed := detectType(before), detectType(after)
	return renamed == nil || inspected != nil && inspected.name == renamed.name
}

// classify reports the findings that follow from the names, media type and first bytes of f.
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
	case names.program.ext == "com" && (f.typ != nil || isText(f.head)): // a domain name ending in .com
	case names.program.ext == "sys" && isText(f.head): // config.sys
	case !names.mixed && f.isHarmlessUnderName(names.program):
	case f.inDocument():
		ins.report(f, DocumentProgram, "is named as "+names.program.desc+" inside a document")
	default:
		ins.reportProgram(f, names.program, names)
	}
}

// reportProgram reports f as a program, or as a renamed program if its name conceals that it is one.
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

// isProgramType reports whether mime is a media type for Windows programs. Web shops use these types for any
// download, so the type is considered only if the name and content are inconclusive.
func isProgramType(mime string) bool {
	return slices.Contains([]string{"application/x-msdownload", "application/x-msdos-program", "application/x-dosexec", "application/x-ms-installer",
		"application/x-exe", "application/exe", "application/x-winexe", "application/vnd.microsoft.portable-executable"}, mime)
}

func isHTMLApplication(f *file, n nameInfo) bool {
	return n.ext == "hta" || f.mime == "application/hta"
}

// isText reports whether head has no control characters other than the ones common in text.
func isText(head []byte) bool {
	return !slices.ContainsFunc(head, func(c byte) bool {
		return c < ' ' && c != '\t' && c != '\r' && c != '\n' && c != '\f' && c != 0x1A && c != 0x1B
	})
}

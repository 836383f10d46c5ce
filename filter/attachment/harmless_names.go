package attachment

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// This file recognizes files whose name is that of a program, but that Windows cannot run on a click.

// isHarmlessUnderName reports whether f is harmless although its name implies program type p. The caller must have
// checked that the content is not that of a program.
func (f *file) isHarmlessUnderName(p *programType) bool {
	switch {
	case p.ext == "js" && f.parent != nil && f.parent.typ != nil && f.parent.typ.runsScripts:
		return true
	case f.mime != "message/rfc822" && f.mime != "message/global":
		return false
	case p.ext == "js": // mail clients name an attached message after its subject
		return isInvalidJScript(f.head)
	case slices.Contains([]string{"gadget", "msix", "msixbundle", "appx", "appxbundle"}, p.ext): // ZIP files, read from the end
		return false
	}
	// A message can also be a valid batch file, for example, so only formats with a signature are ruled out.
	return (!p.anyContent || p.ext == "lnk" || p.ext == "chm" || p.ext == "reg") && f.typ != nil && f.typ.name == typeMessage
}

var (
	// jscriptErrorPattern matches header lines that are JScript syntax errors: those with an @ outside a string, and
	// those that start a Received field with a host name.
	jscriptErrorPattern = regexp.MustCompile(`(?i)^(([^"'/@]|"[^"\\]*")*@|received: from [a-z0-9]+\.[a-z])`)

	// jscriptEscapePattern matches what could hide such an error: comments, continued strings, conditional
	// compilation, control characters that end a script, and an @ that may be the second byte of a character.
	jscriptEscapePattern = regexp.MustCompile(`(?i)/\*|<!--|-->|\\(\r|$)|@(cc_on|if|set)\b|[\x00\x1A]|[^\x00-\x7F]@`)
)

// isInvalidJScript reports whether head starts with a message header that cannot be compiled as JScript. Windows
// compiles a whole script before it runs any of it. A header is not proof by itself, because "Name: value" is a
// labeled statement.
func isInvalidJScript(head []byte) bool {
	if !isMessage(&file{mime: "message/rfc822", head: head}) || head[0] > '~' { // a byte order mark changes the encoding
		return false
	}
	head = head[:bytes.LastIndexByte(head, '\n')+1] // the rest of an incomplete line could hide the error
	for line := range bytes.SplitSeq(head, []byte("\n")) {
		if len(bytes.TrimSpace(line)) == 0 || jscriptEscapePattern.Match(line) {
			break
		}
		if jscriptErrorPattern.Match(line) {
			return true
		}
	}
	return false
}

// packageMarkerByExt returns the member that identifies the ZIP-based format with a lower-case extension, if that
// format normally contains JavaScript files. Otherwise it returns "".
func packageMarkerByExt(ext string) string {
	switch ext {
	case "epub", "kepub", "ibooks":
		return "META-INF/container.xml"
	case "ggb":
		return "geogebra.xml"
	case "h5p":
		return "h5p.json"
	case "imscc":
		return "imsmanifest.xml"
	case "kmz":
		return "doc.kml"
	}
	return ""
}

// packageMarker returns packageMarkerByExt for the name of f. It returns "" if another name or the media type could
// make Windows open f as a folder, in which a click runs a script.
func (f *file) packageMarker() string {
	_, ext := cutExt(f.name())
	isOther := func(name string) bool {
		_, other := cutExt(name)
		return other != ext && !isUndecodedName(name)
	}
	if slices.ContainsFunc(f.names, isOther) || hasArchiveExt(f) || strings.Contains(strings.TrimSuffix(f.mime, "+zip"), "zip") {
		return ""
	}
	return packageMarkerByExt(ext)
}

// overridesName reports whether an archive member must be inspected under other, a second name that some archivers
// use in place of name.
func overridesName(other, name string) bool {
	if _, ext := cutExt(strings.TrimRight(other, ". ")); ext == "js" && isProgramName(name) { // an e-book excuses only other
		return false
	}
	marker := func(name string) string { return (&file{names: []string{name}}).packageMarker() }
	return isProgramName(other) || other != "" && marker(name) != "" && marker(other) == ""
}

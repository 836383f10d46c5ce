package attachment

import (
	"bytes"
	"encoding/binary"
	"regexp"
	"strings"
)

// programType describes a type of file that Windows executes.
type programType struct {
	class      Class
	desc       string
	ext        string // one of its extensions
	anyContent bool   // the extension alone makes it run, regardless of its first bytes
}

// programByExt returns the program type for a lower-case extension, or nil if the extension is not executable. The
// list is based on the extensions that Outlook has blocked since 2003
// (office.microsoft.com/en-au/help/HA011402971033.aspx). It omits types that current Windows versions cannot run,
// and adds newer ones.
func programByExt(ext string) *programType {
	desc, class, anyContent := "", WindowsProgram, true
	switch ext {
	case "com":
		desc, class, anyContent = "a DOS program", DOSProgram, false
	case "bat", "cmd", "btm":
		desc, class = "a batch file", DOSProgram
	case "pif":
		desc, class = "a shortcut to a DOS program", DOSProgram
	case "exe", "scr", "dll", "cpl", "ocx", "sys", "drv", "gadget":
		desc, anyContent = "a Windows program", false
	case "msi", "msp", "mst", "msix", "msixbundle", "appx", "appxbundle", "appinstaller", "application", "appref-ms":
		desc, anyContent = "a Windows installer", false
	case "lnk", "scf", "url", "settingcontent-ms", "library-ms", "search-ms", "searchconnector-ms":
		desc = "a Windows shortcut"
	case "js", "jse", "vb", "vbs", "vbe", "wsf", "wsh", "wsc", "sct", "ws":
		desc = "a Windows script"
	case "ps1", "ps1xml", "ps2", "ps2xml", "psc1", "psc2", "psd1", "psm1", "msh", "msh1", "msh2":
		desc = "a PowerShell script"
	case "accde", "accda", "mde", "mda", "ade", "adp":
		desc, anyContent = "an Access program", false
	case "jar", "jnlp":
		desc = "a Java program"
	case "reg":
		desc = "a Windows registry file"
	case "chm", "hlp":
		desc = "a Windows help file that can run programs"
	case "inf", "ins", "isp", "msc", "diagcab", "theme", "themepack", "xll", "wll", "iqy", "oqy", "dqy":
		desc = "a file that modifies Windows or Office when opened"
	default:
		return nil
	}
	return &programType{class, desc, ext, anyContent}
}

// detectProgram returns the program type that the first bytes of f indicate, or nil if there is none. In that case,
// classify falls back to the file's names.
func detectProgram(f *file) *programType {
	head := f.head
	switch {
	case (bytes.HasPrefix(head, []byte("MZ")) || bytes.HasPrefix(head, []byte("ZM"))) && !isText(head):
		return classifyMZ(head)
	case bytes.HasPrefix(head, []byte("\x4C\x00\x00\x00\x01\x14\x02\x00")):
		return programByExt("lnk")
	case bytes.HasPrefix(head, []byte("ITSF")):
		return programByExt("chm")
	}
	text := f.headText(512)
	switch {
	case strings.HasPrefix(text, "x5o!p%@ap"): // the EICAR test file is a DOS program
		return programByExt("com")
	case batchPattern.MatchString(text):
		return programByExt("bat")
	case strings.HasPrefix(text, "windows registry editor version"), strings.HasPrefix(text, "regedit4"):
		return programByExt("reg")
	case strings.HasPrefix(text, "[internetshortcut]"):
		return programByExt("url")
	}
	return nil
}

// batchPattern matches the start of a batch file, to detect it under another name. Web page templates and style
// sheets can also start with @if or @for, but continue differently.
var batchPattern = regexp.MustCompile(`^(@?echo off\b|@(echo|rem|cls|set|setlocal|cd|start|call|powershell|cmd|title|chcp)\b|` +
	`@if\s+(/i\s+)?(not\s+)?(exist\b|defined\b|errorlevel\b|cmdextversion\b|["%\[])|@for\s+[/%]|(rem|::)[^\n]*\n\s*@?echo off\b)`)

// classifyMZ distinguishes a Windows executable from a DOS executable. A Windows executable stores the offset of
// its own header at 0x3C (learn.microsoft.com/en-us/windows/win32/debug/pe-format).
func classifyMZ(head []byte) *programType {
	if len(head) >= 0x40 {
		off := int64(binary.LittleEndian.Uint32(head[0x3C:]))
		if off >= int64(len(head)) && off < maxDOSStubSize {
			return programByExt("exe") // the header is beyond head; DOS programs have no such offset
		}
		if off+2 <= int64(len(head)) {
			switch string(head[off : off+2]) {
			case "PE", "NE", "LE", "LX":
				return programByExt("exe")
			}
		}
	}
	return programByExt("com")
}

// maxDOSStubSize is the limit for a plausible offset of the header of a Windows executable.
const maxDOSStubSize = 64 << 10

package attachment

import (
	"bytes"
	"encoding/binary"
	"regexp"
	"strings"
)

// programType is a kind of file that Windows runs.
type programType struct {
	class      Class
	desc       string
	ext        string // one that it has
	anyContent bool   // it runs whatever it begins with
}

// programByExt is the kind that an extension stands for; nil: none that runs. The list is what Outlook
// has blocked since 2003 (office.microsoft.com/en-au/help/HA011402971033.aspx), without what needs a
// program that no Windows of today has, and with what came later.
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

// detectProgram says what Windows would run, by what the file is; nil: nothing. Where the beginning does
// not tell, the names do.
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
	case strings.HasPrefix(text, "x5o!p%@ap"): // EICAR's test file is a program, too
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

// batchPattern is how batch files begin that nobody has named so. Templates of web pages and style sheets
// begin with @if and @for, too, but go on in another way.
var batchPattern = regexp.MustCompile(`^(@?echo off\b|@(echo|rem|cls|set|setlocal|cd|start|call|powershell|cmd|title|chcp)\b|` +
	`@if\s+(/i\s+)?(not\s+)?(exist\b|defined\b|errorlevel\b|cmdextversion\b|["%\[])|@for\s+[/%]|(rem|::)[^\n]*\n\s*@?echo off\b)`)

// classifyMZ tells a Windows program from one for DOS: the former names, 0x3C bytes from its
// beginning, where its own header stands
// (learn.microsoft.com/en-us/windows/win32/debug/pe-format).
func classifyMZ(head []byte) *programType {
	if len(head) >= 0x40 {
		off := int64(binary.LittleEndian.Uint32(head[0x3C:]))
		if off >= int64(len(head)) && off < maxDOSStubSize {
			return programByExt("exe") // behind what we see of it; no DOS program names such a place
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

// maxDOSStubSize is how far behind the beginning the header of a Windows program may stand.
const maxDOSStubSize = 64 << 10

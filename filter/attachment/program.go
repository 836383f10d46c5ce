package attachment

import (
	"bytes"
	"encoding/binary"
	"regexp"
	"strings"
)

// program is a kind of file that Windows runs.
type program struct {
	class Class
	what  string
	ext   string // one that it has
	text  bool   // it runs whatever it begins with
}

// byName is the kind that an extension stands for; nil: none that runs. The list is what Outlook
// has blocked since 2003 (office.microsoft.com/en-au/help/HA011402971033.aspx), without what needs a
// program that no Windows of today has, and with what came later.
func byName(ext string) *program {
	what, class, text := "", WindowsProgram, true
	switch ext {
	case "com":
		what, class, text = "a DOS program", DOSProgram, false
	case "bat", "cmd", "btm":
		what, class = "a batch file", DOSProgram
	case "pif":
		what, class = "a shortcut to a DOS program", DOSProgram
	case "exe", "scr", "dll", "cpl", "ocx", "sys", "drv", "gadget":
		what, text = "a Windows program", false
	case "msi", "msp", "mst", "msix", "msixbundle", "appx", "appxbundle", "appinstaller", "application", "appref-ms":
		what, text = "a Windows installer", false
	case "lnk", "scf", "url", "settingcontent-ms", "library-ms", "search-ms", "searchconnector-ms":
		what = "a Windows shortcut"
	case "js", "jse", "vb", "vbs", "vbe", "wsf", "wsh", "wsc", "sct", "ws":
		what = "a Windows script"
	case "ps1", "ps1xml", "ps2", "ps2xml", "psc1", "psc2", "psd1", "psm1", "msh", "msh1", "msh2":
		what = "a PowerShell script"
	case "accde", "accda", "mde", "mda", "ade", "adp":
		what, text = "an Access program", false
	case "jar", "jnlp":
		what = "a Java program"
	case "reg":
		what = "a Windows registry file"
	case "chm", "hlp":
		what = "a Windows help file that can run programs"
	case "inf", "ins", "isp", "msc", "diagcab", "theme", "themepack", "xll", "wll", "iqy", "oqy", "dqy":
		what = "a file that modifies Windows or Office when opened"
	default:
		return nil
	}
	return &program{class, what, ext, text}
}

// programOf says what Windows would run, by what the file is; nil: nothing. Where the beginning does
// not tell, the names do.
func programOf(f *file) *program {
	head := f.head
	switch {
	case (bytes.HasPrefix(head, []byte("MZ")) || bytes.HasPrefix(head, []byte("ZM"))) && !isText(head):
		return executable(head)
	case bytes.HasPrefix(head, []byte("\x4C\x00\x00\x00\x01\x14\x02\x00")):
		return byName("lnk")
	case bytes.HasPrefix(head, []byte("ITSF")):
		return byName("chm")
	}
	text := f.text(512)
	switch {
	case strings.HasPrefix(text, "x5o!p%@ap"): // EICAR's test file is a program, too
		return byName("com")
	case batch.MatchString(text):
		return byName("bat")
	case strings.HasPrefix(text, "windows registry editor version"), strings.HasPrefix(text, "regedit4"):
		return byName("reg")
	case strings.HasPrefix(text, "[internetshortcut]"):
		return byName("url")
	}
	return nil
}

// batch is how batch files begin that nobody has named so. Templates of web pages and style sheets
// begin with @if and @for, too, but go on in another way.
var batch = regexp.MustCompile(`^(@?echo off\b|@(echo|rem|cls|set|setlocal|cd|start|call|powershell|cmd|title|chcp)\b|` +
	`@if\s+(/i\s+)?(not\s+)?(exist\b|defined\b|errorlevel\b|cmdextversion\b|["%\[])|@for\s+[/%]|(rem|::)[^\n]*\n\s*@?echo off\b)`)

// executable tells a Windows program from one for DOS: the former names, 0x3C bytes from its
// beginning, where its own header stands
// (learn.microsoft.com/en-us/windows/win32/debug/pe-format).
func executable(head []byte) *program {
	if len(head) >= 0x40 {
		at := int64(binary.LittleEndian.Uint32(head[0x3C:]))
		if at >= int64(len(head)) && at < maxStub {
			return byName("exe") // behind what we see of it; no DOS program names such a place
		}
		if at+2 <= int64(len(head)) {
			switch string(head[at : at+2]) {
			case "PE", "NE", "LE", "LX":
				return byName("exe")
			}
		}
	}
	return byName("com")
}

// maxStub is how far behind the beginning the header of a Windows program may stand.
const maxStub = 64 << 10

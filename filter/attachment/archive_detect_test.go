package attachment

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestUnsupportedArchivesAreReportedByFormat(t *testing.T) {
	rest := strings.Repeat("\x01\x02", 50)
	for magic, name := range map[string]string{
		"\x04\x22\x4D\x18":                             "an LZ4 file",
		"\x1F\x9D\x90":                                 "a Unix compress file (.Z)",
		"\x31\x01\x00\x00\x00\x90\x14**ACE**":          "an ACE archive",
		"\x20\x00-lh5-":                                "an LZH archive",
		"\x60\xEA\x2B\x00\x1E\x0B\x01\x0B\x10\x00\x02": "an ARJ archive",
		"070701":            "a cpio archive",
		"MSWIM\x00\x00\x00": "a Windows image (WIM)",
	} {
		wantFindings(t, "a.dat", magic+rest, "a.dat cannot be inspected: it is "+name+", an unsupported format [unreadable-files]")
	}
}

func TestArArchivesAreInspected(t *testing.T) {
	member := func(name, content string) string {
		return fmt.Sprintf("%-16s%-12d%-6d%-6d%-8s%-10d`\n", name, 0, 0, 0, "100644", len(content)) + content + strings.Repeat("\n", len(content)%2)
	}
	wantFindings(t, "clean.a", arMagic+member("/", "\x00\x00\x00\x01")+member("a.o/", "\x7FELF!")+member("b.o/", "\x7FELF"))
	dirty := arMagic + member("a.o/", fakeJPEG(5001)) + member("setup.exe/", exe) + member("#1/12", "longname.exe"+exe)
	wantFindings(t, "dirty.lib", dirty, "dirty.lib › setup.exe"+programFinding, "dirty.lib › longname.exe"+programFinding)
	wantFindings(t, "cut.a", dirty[:4000], "cut.a › a.o cannot be inspected: it is truncated [unreadable-files]")
}

func FuzzAr(f *testing.F) {
	f.Add([]byte(arMagic + "a.txt/          0           0     0     100644  4         `\ntext"))
	f.Fuzz(func(t *testing.T, data []byte) { inspectFuzzInput(t, "a.a", data, (*Inspector).inspectAr) })
}

func FuzzHidden(f *testing.F) {
	f.Add("a.zip", []byte("text"+makeZip(f, testFile{"a.txt", "text"})))
	f.Add("a.rar", []byte("text"+rarMagic+rarBlock(1, 0, rarSingleVolume, "")+rarFile("a.txt", "text", 0, 4)+rarEnd))
	f.Add("a.7z", []byte("text"+makeSevenZip("\x00", "", "text", testFile{"a.txt", "text"})))
	f.Add("a.img", []byte(makeISO(false, testFile{"a.txt", "text"})))
	open := func(ins *Inspector, f *file) error { // libraries may panic
		f.typ = &fileType{inspect: (*Inspector).inspectHiddenArchive}
		return ins.inspectWithRecover(f)
	}
	f.Fuzz(func(t *testing.T, name string, data []byte) { inspectFuzzInput(t, name, data, open) })
}

// Applications choose the format by the extension, and skip what precedes the archive.
func TestAnotherSignatureDoesNotHideTheNamedFormat(t *testing.T) {
	const skippable = "\x50\x2A\x4D\x18\xFF\xFF\xFF\x00" // a Zstandard frame that covers the rest
	rar := rarMagic + rarBlock(1, 0, rarSingleVolume, "") + rarFile("a.js", "run()", 0, 5) + rarEnd
	iso := makeISO(true, testFile{"a.js", "run()"})
	for _, prefix := range []string{skippable, makeGzip(t, fakeJPEG(9000)), "%PDF-1.4\n", "Received: by a\r\n\r\n", "x" + zipEndSig} {
		for name, content := range map[string]string{"a.rar": prefix + rar, "a.iso": prefix + iso[len(prefix):]} {
			if got := findingClasses(inspectBytes(name, []byte(content))); !slices.Contains(got, WindowsProgram) {
				t.Errorf("%s after %.8q: %v", name, prefix, got)
			}
		}
	}
}

package attachment

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func readTestdata(t testing.TB, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata/documents", name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// readPart returns a part of an Office Open XML test document.
func readPart(t testing.TB, name, part string) []byte {
	t.Helper()
	z, err := zip.NewReader(bytes.NewReader(readTestdata(t, name)), int64(len(readTestdata(t, name))))
	if err != nil {
		t.Fatal(err)
	}
	f, err := z.Open(part)
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestProjectsOfOtherDocumentsAreRead(t *testing.T) {
	for name, want := range map[string][]Class{
		"SimpleMacro.docm word/vbaProject.bin":        {NewMacros},
		"SimpleMacro.xlsm xl/vbaProject.bin":          {NewMacros},
		"testVarious.xlsb xl/vbaProject.bin":          {NewMacros},
		"ExcelWithAttachments.xlsm xl/vbaProject.bin": {NewMacros},
		"62629_target.xlsm xl/vbaProject.bin":         nil, // seven modules without any code
	} {
		document, part, _ := strings.Cut(name, " ")
		ins := NewInspector(DefaultLimits())
		if err := ins.inspectVBA(&file{names: []string{document}}, NewMacros, readPart(t, document, part)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if got := findingClasses(ins.Findings()); !slices.Equal(got, want) {
			t.Errorf("%s: found %v, not %v", name, sortedFindings(ins.Findings()), want)
		}
	}
}

// compressVBA encodes text as a VBA compressed container, using only literals.
func compressVBA(text string) string {
	out := "\x01"
	for len(text) > 0 {
		var chunk strings.Builder
		for n := 0; n < 400 && len(text) > 0; n++ {
			chunk.WriteString("\x00" + text[:min(8, len(text))])
			text = text[min(8, len(text)):]
		}
		out += u16(0xB000|(chunk.Len()-1)) + chunk.String()
	}
	return out
}

// compiledCode is a placeholder for the compiled code that precedes a module's source.
const compiledCode = "\x01\x16compiled code"

// makeVBAProject returns the streams of a VBA storage with the given modules.
func makeVBAProject(modules map[string]string) map[string]string {
	out := map[string]string{"VBA/_VBA_PROJECT": "\xCC\x61"}
	list := u16(3) + u32(2) + u16(1252) + u16(9) + u32(4) + "\x01\x00\x00\x00\x02\x00"
	for _, name := range slices.Sorted(func(yield func(string) bool) {
		for name := range modules {
			if !yield(name) {
				return
			}
		}
	}) {
		list += u16(0x19) + u32(len(name)) + name + u16(0x1A) + u32(len(name)) + name + u16(0x32) + u32(2*len(name)) + utf16String(name) +
			u16(0x31) + u32(4) + u32(len(compiledCode)) + u16(0x2B) + u32(0)
		out["VBA/"+name] = compiledCode + modules[name]
	}
	out["VBA/dir"] = compressVBA(list + u16(0x10) + u32(0))
	return out
}

func TestMacroIndicatorsAreReported(t *testing.T) {
	const opens, closes = "has a macro that runs when the document is opened: ", "has a macro that runs when the document is closed: "
	for _, c := range []struct{ source, auto, suspicious string }{
		{"Sub Sum()\nx = 1\nEnd Sub", "", ""},
		{"Sub AutoOpen()\nx = 1\nEnd Sub", opens + "AutoOpen in Module1", ""},
		{"private sub\tDOCUMENT_open ( )\nx = 1\nEnd Sub", opens + "Document_Open in Module1", ""},
		{"Public Static Function Auto_Close()\nx = 1\nEnd Function", closes + "Auto_Close in Module1", ""},
		{"Sub _\n  AutoOpen()\nx = 1\nEnd Sub", opens + "AutoOpen in Module1", ""},
		{"Sub AutoOpen(): x = 1: End Sub", opens + "AutoOpen in Module1", ""},
		{"Private Sub Workbook_Open()\n\n' Nobody has written anything here\nEnd Sub", "", ""},
		{"' Sub AutoOpen()\nRem Sub AutoOpen()\nx = \"Sub AutoOpen()\"", "", ""},
		{"Sub AutoOpenings()\nx = 1\nEnd Sub", "", ""},
		{"Private Sub Frame1_Layout()\nx = 1\nEnd Sub", "has a macro that runs when the document is displayed: _Layout in Module1", ""},

		{"Sub Tidy()\nKill f\nEnd Sub", "", "has a macro that writes or deletes files: Kill in Module1"},
		{"If old Then Kill f", "", "has a macro that writes or deletes files: Kill in Module1"},
		{"MsgBox \"Kill it?\" ' Kill", "", ""},
		{"Open f For Input As #1", "", ""},
		{"Open f _\n For Output As #1", "", "has a macro that writes or deletes files: Open in Module1"},
		{"Open f For Binary As #1\nPut #1, , x", "", "has a macro that writes or deletes files: Put in Module1"},
		{"Name old As young", "", "has a macro that writes or deletes files: Name in Module1"},
		{"Dim Name As String\nsheet.Name = x\nName = x", "", ""},
		{"Set f = CreateObject(\"Scripting.FileSystemObject\")", "", "has a macro that accesses files: FileSystemObject in Module1"},
		{"Set c = ActiveDocument.VBProject.VBComponents(1)", "", "has a macro that copies macros: VBProject in Module1"},
		{"x = Shell(\"calc\")", "", "has a macro that starts programs: Shell in Module1"},
		{"CreateObject(\"WScript.Shell\").Run x", "", "has a macro that starts programs: WScript.Shell in Module1"},

		// Calls that legitimate order forms use.
		{"Set o = CreateObject(\"Outlook.Application\")\nActiveWorkbook.SaveAs f\nu = Environ(\"USERNAME\")", "", ""},
	} {
		for _, end := range []string{"\n", "\r\n", "\r"} {
			source := "Attribute VB_Name = \"Module1\"\nOption Explicit\n" + c.source + "\n"
			want := []string{"a.doc has macros in 1 module [old-macros]"}
			if c.auto != "" {
				want = append(want, "a.doc "+c.auto+" [auto-macros]")
			}
			if c.suspicious != "" {
				want = append(want, "a.doc "+c.suspicious+" [suspicious-macros]")
			}
			streams := withStreams(readStreams(t, readTestdata(t, "SampleDoc.doc")), "Macros/", makeVBAProject(map[string]string{"Module1": compressVBA(strings.ReplaceAll(source, "\n", end))}))
			wantUnordered(t, "a.doc", cfbBuilder{streams: streams}.bytes(), want...)
		}
	}
}

func TestAModuleNamedAsAnAutoMacroRunsItsMain(t *testing.T) {
	streams := withStreams(readStreams(t, readTestdata(t, "SampleDoc.doc")), "Macros/", makeVBAProject(map[string]string{"AutoClose": compressVBA("Attribute VB_Name = \"AutoClose\"\nSub Main()\nBeep\nEnd Sub")}))
	wantUnordered(t, "a.doc", cfbBuilder{streams: streams}.bytes(), "a.doc has macros in 1 module [old-macros]",
		"a.doc has a macro that runs when the document is closed: AutoClose in AutoClose [auto-macros]")
}

func TestMacrosWithoutSourceAreNotOverlooked(t *testing.T) {
	code := "Attribute VB_Name = \"M\"\nSub S()\nEnd Sub\n"
	compiledOnly := []string{"a.doc has compiled macros without source code [old-macros]",
		"a.doc has macros that may run automatically: the source of M cannot be read [auto-macros]"}
	for name, c := range map[string]struct {
		source string
		change func(project map[string]string)
		want   []string
	}{
		"no source":      {"", nil, compiledOnly},
		"zeros":          {strings.Repeat("\x00", 100), nil, compiledOnly},
		"spaces":         {compressVBA("     "), nil, compiledOnly},
		"damaged source": {"\x01\x00\x00\x07", nil, compiledOnly},
		"cut off": {compressVBA(code + strings.Repeat("'", 300))[:200], nil, []string{"a.doc has macros in 1 module [old-macros]",
			"a.doc has macros that may run automatically: the source of M cannot be read [auto-macros]"}},
		"no list":      {compressVBA(code), func(p map[string]string) { delete(p, "VBA/dir") }, []string{"a.doc has macros in 1 module [old-macros]"}},
		"another list": {compressVBA(code), func(p map[string]string) { p["VBA/dir"] = makeVBAProject(nil)["VBA/dir"] }, []string{"a.doc has macros in 1 module [old-macros]"}},
		"neither":      {"", func(p map[string]string) { delete(p, "VBA/dir") }, compiledOnly},
	} {
		t.Run(name, func(t *testing.T) {
			project := makeVBAProject(map[string]string{"M": c.source})
			if c.change != nil {
				c.change(project)
			}
			wantUnordered(t, "a.doc", cfbBuilder{streams: withStreams(readStreams(t, readTestdata(t, "SampleDoc.doc")), "Macros/", project)}.bytes(), c.want...)
		})
	}
}

func TestBasicOfOtherDocumentsIsReadByTheSameTable(t *testing.T) {
	ins := NewInspector(DefaultLimits())
	owner := &file{names: []string{"a.odt"}}
	ins.inspectMacroSource(owner, NewMacros, "Empty", "REM  *****  BASIC  *****\n\n")
	ins.inspectMacroSource(owner, NewMacros, "Module1", "REM  *****  BASIC  *****\n\nSub AutoOpen\nKill f\nEnd Sub\n")
	ins.inspectMacroSource(owner, NewMacros, "Module2", "Sub Main\nBeep\nEnd Sub\n")
	want := []string{"a.odt has a macro that runs when the document is opened: AutoOpen in Module1 [auto-macros]",
		"a.odt has a macro that writes or deletes files: Kill in Module1 [suspicious-macros]",
		"a.odt has macros in Module1 [new-macros]"}
	if got := sortedFindings(ins.Findings()); !slices.Equal(got, want) {
		t.Errorf("found %q", got)
	}
}

func TestInvalidVBAContainerIsCorrupt(t *testing.T) {
	if err := NewInspector(DefaultLimits()).inspectVBA(&file{}, NewMacros, []byte("no compound file")); !errors.Is(err, errCorruptCFB) {
		t.Errorf("%v", err)
	}
}

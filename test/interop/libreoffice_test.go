package interop

import (
	"archive/zip"
	"bytes"
	"compress/zlib"
	"encoding/xml"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"bsmtpd/filter/attachment"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// exportFormats lists the output formats of each LibreOffice application, each as a file extension followed by the
// name of the export filter.
var exportFormats = map[string][]string{
	"swriter": {"odt writer8", "ott writer8_template", "fodt OpenDocument Text Flat XML", "docx MS Word 2007 XML", "docm MS Word 2007 XML VBA",
		"dotx MS Word 2007 XML Template", "doc MS Word 97", "dot MS Word 97 Vorlage", "rtf Rich Text Format", "xml MS Word 2003 XML"},
	"scalc": {"ods calc8", "ots calc8_template", "fods OpenDocument Spreadsheet Flat XML", "xlsx Calc MS Excel 2007 XML", "xlsm Calc MS Excel 2007 VBA XML",
		"xltx Calc MS Excel 2007 XML Template", "xls MS Excel 97", "xlt MS Excel 97 Vorlage/Template"},
	"simpress": {"odp impress8", "otp impress8_template", "fodp OpenDocument Presentation Flat XML", "pptx Impress MS PowerPoint 2007 XML", "pptm Impress MS PowerPoint 2007 XML VBA",
		"potm Impress MS PowerPoint 2007 XML Template", "ppt MS PowerPoint 97", "pot MS PowerPoint 97 Vorlage", "pps MS PowerPoint 97 AutoPlay"},
}

// Macros are detected in every format that LibreOffice writes, and files without macros are clean. Some conversions
// drop the macros, so the expected result is derived from each output file.
func TestMacrosThatLibreOfficeWrites(t *testing.T) {
	tier.Integration(t) // not parallel, because soffice needs much CPU time within one timeout
	harness.Need(t, "soffice", "libreoffice-writer-nogui libreoffice-calc-nogui libreoffice-impress-nogui")
	const documents = "../../filter/attachment/testdata/documents/"
	dir := exportDocuments(t, []document{
		{"swriter", documents + "SimpleMacro.doc", false}, {"swriter", documents + "SimpleMacro.docm", false},
		{"swriter", documents + "testODTMacro.odt", false}, {"swriter", "", true}, {"swriter", "", false},
		{"scalc", documents + "SimpleMacro.xls", false}, {"scalc", documents + "SimpleMacro.xlsm", false}, {"scalc", "", true}, {"scalc", "", false},
		{"simpress", documents + "SimpleMacro.ppt", false}, {"simpress", "", true}, {"simpress", "", false},
	})
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	macroFormats := map[string]bool{} // extensions for which a file had a macro
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			t.Fatal(err)
		}
		var want []attachment.Class
		if hasMacro(t, content) {
			macroFormats[filepath.Ext(file.Name())] = true
			want = []attachment.Class{attachment.NewMacros}
			if isCompound(content) {
				want = []attachment.Class{attachment.OldMacros}
			}
		}
		found := inspectAttachment(file.Name(), content)
		classes := classesOf(found)
		if want != nil { // one document's macro launches programs
			classes = slices.DeleteFunc(classes, func(c attachment.Class) bool { return c == attachment.SuspiciousMacros })
		}
		if !slices.Equal(classes, want) {
			t.Errorf("%s: found %v, and not %v", file.Name(), found, want)
		}
	}
	for ext := range strings.FieldsSeq(".odt .ott .fodt .docm .ods .ots .fods .xlsm .xls .xlt .odp .otp .fodp .ppt .pot .pps") {
		if !macroFormats[ext] {
			t.Errorf("LibreOffice has written no %s with a macro", ext)
		}
	}
	t.Logf("%d files, with macros in %d formats", len(files), len(macroFormats))
}

// document describes a document that LibreOffice exports in all formats of its kind.
type document struct {
	kind   string
	source string // file to open; empty for a new document
	macro  bool   // add a macro before exporting
}

// exportDocuments makes LibreOffice export the documents in all their formats, and returns the output directory. A
// LibreOffice Basic script does it all in one run, because startup takes most of the time.
func exportDocuments(t *testing.T, docs []document) (dir string) {
	t.Helper()
	home := t.TempDir()
	dir = filepath.Join(home, "documents")
	profile := filepath.Join(home, "profile")
	basic := filepath.Join(profile, "user/basic/Standard")
	for _, d := range []string{dir, basic} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	errorFile := filepath.Join(home, "errors")
	var main strings.Builder
	for i, d := range docs {
		name, from := fmt.Sprint(i, "-new"), "private:factory/"+d.kind
		if d.source != "" {
			// Open a copy, because LibreOffice creates a lock file next to each document and other tests read the
			// source directory.
			content, err := os.ReadFile(d.source)
			if err != nil {
				t.Fatal(err)
			}
			path := filepath.Join(home, filepath.Base(d.source))
			writeFile(t, path, string(content))
			name, from = fmt.Sprint(i, "-", strings.ReplaceAll(filepath.Base(path), ".", "-")), "file://"+path
		}
		fmt.Fprintf(&main, "  Fetch %q, %t\n", from, d.macro)
		for _, format := range exportFormats[d.kind] {
			ext, filter, _ := strings.Cut(format, " ")
			fmt.Fprintf(&main, "  Keep \"file://%s/%s.%s\", %q\n", dir, name, ext, filter)
		}
		main.WriteString("  doc.close(True)\n")
	}
	var module strings.Builder
	if err := xml.EscapeText(&module, []byte(fmt.Sprintf(exportScript, main.String(), errorFile))); err != nil {
		t.Fatal(err)
	}
	const libraries = `<library:%s xmlns:library="http://openoffice.org/2000/library" %s</library:%[1]s>`
	writeFile(t, filepath.Join(profile, "user/registrymodifications.xcu"), // otherwise LibreOffice recreates the profile
		`<oor:items xmlns:oor="http://openoffice.org/2001/registry" xmlns:xs="http://www.w3.org/2001/XMLSchema" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance">`+
			`<item oor:path="/org.openoffice.Setup/Office"><prop oor:name="ooSetupInstCompleted" oor:op="fuse"><value>true</value></prop></item></oor:items>`)
	writeFile(t, filepath.Join(basic, "../script.xlc"), fmt.Sprintf(libraries, "libraries", `><library:library library:name="Standard" library:link="false"/>`))
	writeFile(t, filepath.Join(basic, "script.xlb"), fmt.Sprintf(libraries, "library", `library:name="Standard" library:readonly="false" library:passwordprotected="false"><library:element library:name="Saving"/>`))
	writeFile(t, filepath.Join(basic, "Saving.xba"), `<script:module xmlns:script="http://openoffice.org/2000/script" script:name="Saving" script:language="StarBasic">`+module.String()+`</script:module>`)

	// soffice starts child processes, which timeout(1) kills along with it.
	out, err := exec.CommandContext(t.Context(), "timeout", fmt.Sprint(int(harness.Timeout.Seconds())), harness.Need(t, "soffice", "libreoffice-writer-nogui"), "-env:UserInstallation=file://"+profile, "--headless", "--norestore", "--nologo",
		"vnd.sun.star.script:Standard.Saving.Main?language=Basic&location=application").CombinedOutput()
	if err != nil {
		t.Fatalf("soffice: %v\n%s", err, out)
	}
	if failed, err := os.ReadFile(errorFile); err != nil || string(failed) != "done\n" {
		t.Fatalf("soffice has not written all: %v\n%s\n%s", err, failed, out)
	}
	return dir
}

// exportScript is the format string of the LibreOffice Basic script. Its arguments are the statements of Main and
// the file to which errors are written.
const exportScript = `Dim doc As Object

Sub Main
%s  Note "done"
  StarDesktop.terminate()
End Sub

Function Prop(key, value)
  Dim p As New com.sun.star.beans.PropertyValue
  p.Name = key
  p.Value = value
  Prop = p
End Function

Sub Fetch(url, macro)
  doc = StarDesktop.loadComponentFromURL(url, "_blank", 0, Array(Prop("Hidden", True)))
  If macro Then
    libs = doc.BasicLibraries
    If Not libs.hasByName("Standard") Then libs.createLibrary("Standard")
    libs.loadLibrary("Standard")
    libs.getByName("Standard").insertByName("Greeting", "Sub Hello" & Chr(10) & "  MsgBox ""hello""" & Chr(10) & "End Sub" & Chr(10))
  End If
End Sub

Sub Keep(url, how)
  On Error Goto Fails
  doc.storeToURL(url, Array(Prop("FilterName", how)))
  Exit Sub
Fails:
  Note url & ": " & Error$
End Sub

Sub Note(text)
  Open "%s" For Append As #1
  Print #1, text
  Close #1
End Sub
`

func isCompound(content []byte) bool { return bytes.HasPrefix(content, []byte("\xD0\xCF\x11\xE0")) }

// hasMacro reports whether a file written by LibreOffice contains a macro, judging by simple markers.
func hasMacro(t *testing.T, content []byte) bool {
	t.Helper()
	switch {
	case isCompound(content):
		return hasVBAProject(content)
	case bytes.HasPrefix(content, []byte("PK")):
		r, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(r.File, func(f *zip.File) bool {
			base := filepath.Base(f.Name)
			if base == "vbaProject.bin" { // this part may contain no VBA project
				part, err := fs.ReadFile(r, f.Name)
				return err == nil && hasVBAProject(part)
			}
			return strings.HasPrefix(f.Name, "Basic/") && !strings.HasPrefix(base, "script-l")
		})
	}
	return bytes.Contains(content, []byte("\nSub ")) || bytes.Contains(content, []byte(">Sub "))
}

// hasVBAProject reports whether content contains the name of a stream that every VBA project has. PowerPoint stores
// the project compressed, in a record of type 0x1011.
func hasVBAProject(content []byte) bool {
	var name []byte
	for _, c := range utf16.Encode([]rune("_VBA_PROJECT")) {
		name = append(name, byte(c), byte(c>>8))
	}
	if bytes.Contains(content, name) {
		return true
	}
	for {
		_, rest, found := bytes.Cut(content, []byte("\x11\x10"))
		if !found || len(rest) < 8 {
			return false
		}
		if r, err := zlib.NewReader(bytes.NewReader(rest[8:])); err == nil {
			if plain, _ := io.ReadAll(r); bytes.Contains(plain, name) { // ignore errors, since other data follows the stream
				return true
			}
		}
		content = rest
	}
}

// inspectAttachment returns all findings for one attachment.
func inspectAttachment(name string, content []byte) []attachment.Finding {
	a := attachment.Attachment{Names: []string{name}}
	findings, needsInspection := attachment.Classify(a, content[:min(len(content), attachment.HeadSize)])
	if !needsInspection {
		return findings
	}
	inspector := attachment.NewInspector(attachment.DefaultLimits())
	inspector.Inspect(a, int64(len(content)), bytes.NewReader(content))
	return append(findings, inspector.Findings()...)
}

// classesOf returns the distinct classes of the findings, sorted.
func classesOf(findings []attachment.Finding) (out []attachment.Class) {
	for _, f := range findings {
		out = append(out, f.Class)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

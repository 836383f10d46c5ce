package attachment

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"io"
	"slices"
	"strings"
	"testing"
)

// wantClasses inspects a file and compares the findings with lines such as "a.zip › setup.exe windows-programs".
func wantClasses(t *testing.T, name, content string, want ...string) {
	t.Helper()
	var got []string
	for _, f := range inspectBytes(name, []byte(content)) {
		got = append(got, strings.Join(f.Path, " › ")+" "+string(f.Class))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%s: found %q, not %q", name, got, want)
	}
}

// zipFromPairs returns a ZIP file built from alternating member names and contents.
func zipFromPairs(t testing.TB, parts ...string) string {
	t.Helper()
	var out bytes.Buffer
	z := zip.NewWriter(&out)
	for i := 0; i < len(parts); i += 2 {
		w, err := z.Create(parts[i])
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(w, parts[i+1])
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func makeOOXML(t testing.TB, parts ...string) string {
	return zipFromPairs(t, append([]string{"[Content_Types].xml", "<Types/>", "_rels/.rels", "<Relationships/>"}, parts...)...)
}

// setupExe is just enough of a Windows executable to be detected.
const setupExe = "MZ\x90\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
	"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x40\x00\x00\x00PE\x00\x00"

func base64Lines(s string) string {
	text := base64.StdEncoding.EncodeToString([]byte(s))
	var out strings.Builder
	for len(text) > 76 {
		out.WriteString(text[:76] + "\r\n")
		text = text[76:]
	}
	return out.String() + text
}

func TestMacrosOfNewDocumentsAreFoundWhateverTheirPartsAreCalled(t *testing.T) {
	vba := string(readPart(t, "SimpleMacro.docm", "word/vbaProject.bin"))
	wantClasses(t, "a.docx", makeOOXML(t, "word/media/image1.png", vba), "a.docx new-macros")
	wantClasses(t, "a.docx", makeOOXML(t, "word/media/image1.png", "\x89PNG", "word/vbaProject.bin", ""))
	wantClasses(t, "a.docx", makeOOXML(t, "word/embeddings/b.docm", makeOOXML(t, "word/vbaProject.bin", vba)), "a.docx › b.docm new-macros")
	ribbon := `<customUI xmlns="http://schemas.microsoft.com/office/2006/01/customui" onLoad="Start"/>`
	wantClasses(t, "a.xlam", makeOOXML(t, "customUI/customUI.xml", ribbon, "xl/vbaProject.bin", vba), "a.xlam auto-macros", "a.xlam new-macros")
	wantClasses(t, "a.xlsx", makeOOXML(t, "customUI/customUI.xml", ribbon))
}

func TestASheetOfExcel4MacrosIsFoundAlsoEmpty(t *testing.T) {
	const (
		names   = `<workbook><definedNames><definedName name="_xlnm.Auto_Open" hidden="1">Macro1!$A$1</definedName></definedNames></workbook>`
		formula = `<xm:macrosheet><sheetData><row r="1"><c r="A1"><f>HALT()</f></c></row></sheetData></xm:macrosheet>`
		empty   = `<xm:macrosheet><sheetFormatPr/><sheetData/></xm:macrosheet>`
	)
	wantClasses(t, "a.xlsm", makeOOXML(t, "xl/workbook.xml", names, "xl/macrosheets/sheet1.xml", formula), "a.xlsm auto-macros", "a.xlsm new-macros")
	wantClasses(t, "a.xlsm", makeOOXML(t, "xl/workbook.xml", "<workbook/>", "xl/macrosheets/sheet1.xml", formula), "a.xlsm new-macros")
	wantClasses(t, "a.xlsm", makeOOXML(t, "xl/workbook.xml", "<workbook/>", "xl/macrosheets/sheet1.xml", empty), "a.xlsm new-macros")
	wantClasses(t, "a.xlsm", makeOOXML(t, "xl/workbook.xml", names, "xl/worksheets/sheet1.xml", formula))

	wantClasses(t, "a.xlsm", makeOOXML(t, "xl/macrosheets/sheet1.xml", strings.Replace(formula, "HALT()", `IF(A2,EXEC(&quot;calc&quot;))`, 1)), "a.xlsm new-macros", "a.xlsm suspicious-macros")

	// In the binary format: a begin-sheet record and a formula cell.
	cell := "\x81\x01\x00" + "\x09\x08\x00\x00\x00\x00\x00\x00\x00\x00"
	wantClasses(t, "a.xlsb", makeOOXML(t, "xl/workbook.bin", string(encodeUTF16("_xlnm.Auto_Open")), "xl/macrosheets/sheet1.bin", cell), "a.xlsb auto-macros", "a.xlsb new-macros")
	wantClasses(t, "a.xlsb", makeOOXML(t, "xl/macrosheets/sheet1.bin", "\x81\x01\x01\x09\x82\x01\x00"), "a.xlsb new-macros")
}

func TestAProgramInADocumentIsFoundWhereverItLies(t *testing.T) {
	wantClasses(t, "a.docx", makeOOXML(t, "word/embeddings/setup.exe", setupExe), "a.docx › setup.exe programs-in-documents")
	wantClasses(t, "a.zip", makeOOXML(t, "order.js", "var a = 1"), "a.zip › order.js programs-in-documents") // only imitates a document
	wantClasses(t, "a.docx", makeOOXML(t, "word/theme/theme1.xml", setupExe), "a.docx › theme1.xml programs-in-documents")
	wantClasses(t, "a.odt", makeODF(t, "Object 1", setupExe), "a.odt › Object 1 programs-in-documents")
}

func makeODF(t testing.TB, parts ...string) string {
	return zipFromPairs(t, append([]string{"mimetype", "application/vnd.oasis.opendocument.text", "META-INF/manifest.xml", "<manifest:manifest/>"}, parts...)...)
}

const basicModule = `<script:module script:name="Module1" script:language="StarBasic">Sub Main
  MsgBox &quot;hello&quot;
End Sub</script:module>`

func TestMacrosOfOpenDocumentAreFound(t *testing.T) {
	const (
		event = `<office:document-content><office:scripts><office:event-listeners><script:event-listener script:language="ooo:script" ` +
			`script:event-name="dom:load" xlink:href="vnd.sun.star.script:Standard.Module1.Main"/></office:event-listeners></office:scripts><office:body/></office:document-content>`
		none = `<script:module script:name="Module1">REM  *****  BASIC  *****

</script:module>`
	)
	wantClasses(t, "a.odt", makeODF(t, "Basic/Standard/Module1.xml", basicModule), "a.odt new-macros")
	wantClasses(t, "a.odt", makeODF(t, "Basic/Standard/Module1.xml", none, "content.xml", event))
	wantClasses(t, "a.odt", makeODF(t, "Basic/Standard/Module1.xml", basicModule, "content.xml", event), "a.odt auto-macros", "a.odt new-macros")
	wantClasses(t, "a.ods", makeODF(t, "Scripts/python/hello.py", "def hello():\n  pass\n"), "a.ods new-macros")
	wantClasses(t, "a.odb", makeODF(t, "forms/Obj11/Basic/Standard/Module1.xml", basicModule), "a.odb new-macros")
}

func TestAnEncryptedOpenDocumentSaysSoInItsManifest(t *testing.T) {
	manifest := func(name string) string {
		return `<manifest:manifest><manifest:file-entry manifest:full-path="` + name + `"><manifest:encryption-data manifest:checksum="x"/></manifest:file-entry></manifest:manifest>`
	}
	odf := func(encrypted string) string {
		return zipFromPairs(t, "mimetype", "application/vnd.oasis.opendocument.text", "META-INF/manifest.xml", manifest(encrypted), encrypted, "\x17\x08\x92")
	}
	wantClasses(t, "a.odt", odf("content.xml"), "a.odt encrypted-files")
	wantClasses(t, "a.odt", odf("Basic/Standard/Module1.xml"), "a.odt new-macros")
}

func TestFlatXMLDocumentsAreInspected(t *testing.T) {
	vba := string(readPart(t, "SimpleMacro.docm", "word/vbaProject.bin"))
	flat := `<?xml version="1.0" standalone="yes"?><pkg:package xmlns:pkg="http://schemas.microsoft.com/office/2006/xmlPackage"><pkg:part pkg:name="/word/vbaProject.bin">` +
		`<pkg:binaryData>` + base64Lines(vba) + `</pkg:binaryData></pkg:part></pkg:package>`
	wantClasses(t, "a.xml", flat, "a.xml new-macros")
	wantClasses(t, "a.xml", "\xFF\xFE"+string(encodeUTF16(flat)), "a.xml new-macros")
	wantClasses(t, "a.doc", strings.ReplaceAll(flat, "\r\n", "&#13;\n"), "a.doc new-macros")

	word := `<?xml version="1.0"?><w:wordDocument w:macrosPresent="yes"><w:docSuppData><w:binData w:name="editdata.mso">` +
		base64Lines(makeActiveMime(t, readTestdata(t, "SimpleMacro.doc"))) + `</w:binData></w:docSuppData></w:wordDocument>`
	wantClasses(t, "a.xml", word, "a.xml › editdata.mso old-macros")
	wantClasses(t, "a.xml", strings.Replace(strings.Replace(word, `.mso">`, `.mso"><![CDATA[`, 1), "</w:binData>", "]]></w:binData>", 1), "a.xml › editdata.mso old-macros")
}

func TestInvoicesInXMLMayHaveFilesInThem(t *testing.T) {
	invoice := func(name, content string) string {
		return `<?xml version="1.0" encoding="UTF-8"?><!-- <cbc:a --><ubl:Invoice><cbc:Note>5 &lt; 6</cbc:Note><cac:Attachment><cbc:EmbeddedDocumentBinaryObject mimeCode="application/pdf" filename="` +
			name + `">` + base64Lines(content) + `</cbc:EmbeddedDocumentBinaryObject></cac:Attachment></ubl:Invoice>`
	}
	wantClasses(t, "invoice.xml", invoice("hours.pdf", "%PDF-1.4\n"))
	wantClasses(t, "invoice.xml", invoice("hours.pdf", setupExe), "invoice.xml › hours.pdf programs-in-documents")
	wantClasses(t, "invoice.xml", invoice("a>b.exe", "?"), "invoice.xml › a>b.exe programs-in-documents")
}

func TestATemplateOnTheWebBringsMacros(t *testing.T) {
	withTemplate := func(target string) string {
		return makeOOXML(t, "word/_rels/settings.xml.rels", `<Relationships><Relationship Id="rId1" Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/attachedTemplate" Target="`+
			target+`" TargetMode="External"/></Relationships>`)
	}
	wantClasses(t, "a.docx", withTemplate("http://example.net/a.dotm"), "a.docx auto-macros")
	wantClasses(t, "a.docx", withTemplate("https://example.sharepoint.com/sites/a/Forms/template.dotx"))
	wantClasses(t, "a.docx", withTemplate(`file:///\\server\templates\letter.dotm`))
	wantClasses(t, "a.docx", withTemplate("file:///C:/Users/a/Normal.dotm"))
}

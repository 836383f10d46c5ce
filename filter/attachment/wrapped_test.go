package attachment

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/iotest"
)

func le(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

// tnefValue is an attribute of an attachment, with a sum that is wrong, as gateways leave it.
func tnefValue(id int, value string) string {
	return "\x02" + le(id) + le(len(value)) + value + "\x00\x00"
}

// mapi is a text among the properties of an attachment.
func mapi(kind, id int, value string) string {
	return le(kind|id<<16) + le(1) + le(len(value)) + value + strings.Repeat("\x00", (4-len(value)%4)%4)
}

func winmail(attachments ...string) string {
	return "\x78\x9F\x3E\x22\x01\x00" + "\x01" + le(0x00089006) + le(4) + "\x00\x00\x01\x00\x01\x00" + strings.Join(attachments, "")
}

func TestFilesInAWinmailDatAreFoundUnderTheirLongNames(t *testing.T) {
	renddata := tnefValue(tnefBegin, strings.Repeat("\x00", 14))
	program := renddata + tnefValue(tnefData, setupExe) + tnefValue(tnefTitle, "SETUP~1.EXE\x00")
	holding(t, "winmail.dat", winmail(program), "winmail.dat › SETUP~1.EXE windows-programs")
	holding(t, "winmail.dat", winmail(renddata+tnefValue(tnefData, "hello")+tnefValue(tnefTitle, "hello.txt\x00")))

	long := le(3) + le(0x0003|0x3705<<16) + le(1) + mapi(0x1F, propertyLongName, string(utf16Bytes("Über uns.exe\x00"))) + mapi(0x1E, propertyDisplayName, "us\x00")
	holding(t, "winmail.dat", winmail(program+tnefValue(tnefProperties, long)), "winmail.dat › Über uns.exe windows-programs")

	inner := le(1) + mapi(0x0D, propertyData, strings.Repeat("i", 16)+winmail(program))
	holding(t, "winmail.dat", winmail(renddata+tnefValue(tnefTitle, "Fwd: invoice\x00")+tnefValue(tnefProperties, inner)), "winmail.dat › Fwd: invoice › SETUP~1.EXE windows-programs")
}

func TestAWinmailDatThatIsCutOffIsReadAsFarAsItGoes(t *testing.T) {
	program := tnefValue(tnefTitle, "a.exe\x00") + tnefValue(tnefData, setupExe+strings.Repeat("\x00", 1000))
	whole := winmail(program)
	holding(t, "winmail.dat", whole[:len(whole)-500], "winmail.dat › a.exe windows-programs")
	holding(t, "winmail.dat", whole+"rubbish behind it", "winmail.dat unreadable-files", "winmail.dat › a.exe windows-programs")
	holding(t, "winmail.dat", winmail()+"\x00\x00\x00")
}

// richObject is an object as OLE 1.0 writes it, in hex.
func richObject(class, native string) string {
	return hex.EncodeToString([]byte(le(0x501) + le(2) + le(len(class)+1) + class + "\x00" + le(0) + le(0) + le(len(native)) + native))
}

func aPackage(name, content string) string {
	return "\x02\x00" + name + "\x00C:\\x\\" + name + "\x00" + "\x00\x00\x03\x00" + le(len(name)+1) + name + "\x00" + le(len(content)) + content
}

func TestObjectsInRTFAreFoundHoweverTheyAreWritten(t *testing.T) {
	rtf := func(data string) string {
		return `{\rtf1\ansi Hello {\pict\pngblip 89504e47}{\object\objemb{\*\objclass Package}{\*\objdata ` + data + `}{\result{\pict 00}}} world}`
	}
	program := richObject("Package", aPackage("setup.exe", setupExe))
	want := "a.doc › setup.exe programs-in-documents"
	holding(t, "a.doc", rtf(program), want)
	holding(t, "a.doc", rtf(strings.ReplaceAll(program, "00", "0\r\n0 ")), want)
	holding(t, "a.doc", rtf(program[:40]+`{\*\comment abc}{\b0 }\par `+strings.ToUpper(program[40:])), want)
	raw, _ := hex.DecodeString(program[60:])
	holding(t, "a.doc", rtf(program[:60]+fmt.Sprintf(`\bin%d `, len(raw))+string(raw)), want)
	holding(t, "a.rtf", rtf(richObject("Word.Document.8", string(read(t, "SimpleMacro.doc")))), "a.rtf › an unnamed file old-macros")
	holding(t, "a.rtf", rtf(richObject("Word.Document.8", string(read(t, "SampleDoc.doc")))))
	holding(t, "a.rtf", rtf("ffff"+hex.EncodeToString(read(t, "SimpleMacro.doc"))), "a.rtf › an unnamed file old-macros")
	holding(t, "a.rtf", `{\rtf1{\*\template http://example.net/a.dot}a}`, "a.rtf auto-macros")
	holding(t, "a.rtf", `{\rtf1{\*\template C:\\\\Normal.dot}a}`)
	holding(t, "a.rtf", `{\rtf1 an honest text with \'fcmlauts and {\object\objlink}}`)
}

func noteWith(name, content string) string {
	value := string(utf16Bytes(name + "\x00"))
	properties := "\x03\x00" + "\x01\x1D\x00\x14" + "\x02\x1D\x00\x08" + noteName + le(7) + le(len(value)) + value
	size := string(binary.LittleEndian.AppendUint64(nil, uint64(len(content))))
	return "\xE4\x52\x5C\x7B\x8C\xD8\xA7\x4D" + strings.Repeat("\x00", 100) + properties + noteFile + size + strings.Repeat("\x00", 12) + content
}

func TestFilesInNotesAreFound(t *testing.T) {
	holding(t, "a.one", noteWith("invoice.pdf", "%PDF-1.4"))
	holding(t, "a.one", noteWith("start.cmd", "net use"), "a.one › start.cmd programs-in-documents")
	two := noteWith("start.cmd", "net use") + noteWith("a.doc", string(read(t, "SimpleMacro.doc")))
	holding(t, "a.one", two, "a.one › an unnamed file old-macros", "a.one › start.cmd programs-in-documents")
	cut := noteWith("start.cmd", "net use")
	holding(t, "a.one", cut[:len(cut)-1], "a.one › start.cmd programs-in-documents", "a.one unreadable-files")
}

func pdfWith(t testing.TB, name, content string) string {
	t.Helper()
	var packed bytes.Buffer
	z := zlib.NewWriter(&packed)
	_, _ = z.Write([]byte(content))
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%%PDF-1.7\n1 0 obj\n<< /Type /Catalog /Names << /EmbeddedFiles << /Names [(a) 2 0 R] >> >> >>\nendobj\n"+
		"2 0 obj\n<< /Type /Filespec /F (%s) /UF (%s) /EF << /F 13 0 R /UF 13 0 R >> >>\nendobj\n"+
		"13 0 obj\n<< /Length %d /Filter /FlateDecode /Params << /Size 3 >> >>\nstream\n%s\nendstream\nendobj\ntrailer\n<< /Root 1 0 R >>\n%%%%EOF\n",
		name, name, packed.Len(), packed.String())
}

func TestFilesInPDFDocumentsAreFound(t *testing.T) {
	holding(t, "invoice.pdf", pdfWith(t, "factur-x.xml", "<?xml version='1.0'?><rsm:CrossIndustryInvoice/>"))
	holding(t, "invoice.pdf", pdfWith(t, "factur-x.xml", setupExe), "invoice.pdf › factur-x.xml programs-in-documents")
	holding(t, "invoice.pdf", pdfWith(t, `start\040\(1\).cmd`, "net use"), "invoice.pdf › start (1).cmd programs-in-documents")
	holding(t, "invoice.pdf", "\r\n"+pdfWith(t, "a.doc", string(read(t, "SimpleMacro.doc"))), "invoice.pdf › a.doc old-macros")
	marked := strings.Replace(pdfWith(t, "a.exe", setupExe), "<< /Length", "<< /Type /EmbeddedFile /Length", 1)
	holding(t, "invoice.pdf", marked, "invoice.pdf › a.exe programs-in-documents")
}

// TestAPDFDocumentIsEncryptedIfItAsksForAPassword reads documents of all ways to encrypt, which qpdf has
// made. Each has the file start.bat in it.
func TestAPDFDocumentIsEncryptedIfItAsksForAPassword(t *testing.T) {
	for _, revision := range []string{"r2", "r3", "r4", "r5", "r6"} {
		for name, want := range map[string]string{"open": "a.pdf › start.bat programs-in-documents", "closed": "a.pdf encrypted-files"} {
			content, err := os.ReadFile("testdata/pdf/" + revision + "-" + name + ".pdf")
			if err != nil {
				t.Fatal(err)
			}
			t.Run(revision+" "+name, func(t *testing.T) { holding(t, "a.pdf", string(content), want) })
		}
	}
}

func TestAScriptThatSpeaksOfPDFIsNone(t *testing.T) {
	holding(t, "a.js", "// %PDF-1.7\nWScript.Quit()", "a.js windows-programs")
	holding(t, "a.eml", "X-Note: %PDF-1.7\r\n"+mail("setup.exe", setupExe), "a.eml › setup.exe windows-programs")
}

func TestALargePDFDocumentIsCleanIfItHasPagesAlone(t *testing.T) {
	for name, want := range map[string]string{"/EmbeddedFiles 7 0 R": "", "/EF << /F 7 0 R >>": string(Closed)} {
		limits := Usual()
		limits.Held = 1 << 20
		l := Begin(limits)
		pages := strings.Repeat("0 0 m 99 99 l S\n", 100_000)
		content := "%PDF-1.7\n" + pages + name + pages
		l.Open(Attachment{Names: []string{"a.pdf"}}, int64(len(content)), iotest.HalfReader(strings.NewReader(content)))
		if got := strings.Join(classesAsText(l.Findings()), " "); got != want {
			t.Errorf("%s: found %+v, not %+v", name, l.Findings(), want)
		}
	}
}

func classesAsText(found []Finding) (out []string) {
	for _, c := range classes(found) {
		out = append(out, string(c))
	}
	return out
}

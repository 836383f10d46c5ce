package attachment

import (
	"strings"
	"testing"
)

func TestJavaScriptIsHarmlessOnlyInAnEBook(t *testing.T) {
	book := func(name, content string) string {
		return zipFromPairs(t, "mimetype", "application/epub+zip", "META-INF/container.xml", "<container/>", name, content)
	}
	script := book("quiz.js", "run()")
	wantClasses(t, "a.epub", script)
	wantClasses(t, "books.zip", zipFromPairs(t, "a.EPUB", script))
	wantClasses(t, "a.ggb", zipFromPairs(t, "geogebra.xml", "<geogebra/>", "geogebra_javascript.js", "run()"))

	wantClasses(t, "a.zip", script, "a.zip › quiz.js windows-programs")
	wantClasses(t, "a.epub", zipFromPairs(t, "mimetype", "application/epub+zip", "quiz.js", "run()"), "a.epub › quiz.js windows-programs")
	wantClasses(t, "a.epub", book("quiz.vbs", "run"), "a.epub › quiz.vbs windows-programs")
	wantClasses(t, "a.epub", book("quiz.js", exe), "a.epub › quiz.js windows-programs")
	wantClasses(t, "a.epub", book("b.zip", script), "a.epub › b.zip › quiz.js windows-programs")
	if got := zipName([]byte("a.vbs"), []byte("\x75\x70\x09\x00\x01crc.a.js")); got != "a.vbs" {
		t.Errorf("a member named a.vbs and a.js is inspected as %s", got)
	}
	gz := makeGzip(t, script)
	wantClasses(t, "a.epub.gz", gz[:3]+"\x08"+gz[4:10]+"a.zip\x00"+gz[10:], "a.epub.gz › a.zip › quiz.js windows-programs")

	for _, c := range []struct {
		a    Attachment
		want int
	}{
		{Attachment{Names: []string{"é.epub", "=?utf-8?q?=C3=A9.epub?="}, Type: "application/epub+zip"}, 0},
		{Attachment{Names: []string{"a.epub", "a.zip"}}, 1},
		{Attachment{Names: []string{"a.epub", "=?a.zip"}}, 1},
		{Attachment{Names: []string{"a.epub"}, Type: "application/zip"}, 1},
	} {
		ins := NewInspector(DefaultLimits())
		if ins.Inspect(c.a, int64(len(script)), strings.NewReader(script)); len(ins.Findings()) != c.want {
			t.Errorf("%+v: %v", c.a, ins.Findings())
		}
	}
	if CoversName(Attachment{Names: []string{"a.epub"}}, []byte(script), "a.zip") {
		t.Error("the inspection of an e-book covers saving it as a ZIP file")
	}
}

func TestAMessageNamedAfterItsSubjectIsNoProgram(t *testing.T) {
	const message = "From: \"Anna B.\" <anna@world.example>\r\nSubject: news\r\n\r\nHello\r\n"
	for _, c := range []struct {
		names, content string
		blocked        bool
	}{
		{"Node.js", message, false},
		{"Node.js", "Received: from mx.world.example (192.0.2.1)\r\n\r\n", false},
		{"shop.com", message, false},
		{"Error in setup.exe", message, false},
		{"a.bat", message, true}, // cmd.exe continues after an error
		{"a.bat|a.js", message, true},
		{"a.msix", message, true}, // a ZIP file, which may follow the message
		{"a.js", "From: 1\r\nTo:" + strings.Repeat(" ", headSize-13) + "@", true}, // cc_on may follow
		{"a.js", "From: \x81@1\r\n\r\nrun()\r\n", true},                           // a space in Shift JIS
		{"a.exe", exe, true},
		{"a.js", "", true},
		{"a.js", "run()\r\n", true},
		{"a.js", "From: 1\r\nSubject: 2\r\n\r\nrun() // a@b\r\n", true},
		{"a.js", "From: 1 // a@b\r\nTo: \"a@b\"\r\nCc: 'a@b'\r\n\r\nrun()\r\n", true},
		{"a.js", "To: 1 /*\r\n" + message + "*/ run()\r\n", true},
		{"a.js", "To: \"\\\r\nFrom: a@b\"\r\n\r\nrun()\r\n", true},
		{"a.js", "To: @if (0)\r\n" + message + "@end run()\r\n", true},
	} {
		findings, _ := Classify(Attachment{Names: strings.Split(c.names, "|"), Type: "message/rfc822"}, []byte(c.content))
		if len(findings) > 0 != c.blocked {
			t.Errorf("%s with %q: %v", c.names, c.content, findings)
		}
	}
	forwarded := func(content string) string {
		return "MIME-Version: 1.0\r\nContent-Type: message/rfc822; name=Node.js\r\n\r\n" + content
	}
	wantClasses(t, "a.eml", forwarded(message))
	wantClasses(t, "a.eml", forwarded("run()\r\n"), "a.eml › Node.js windows-programs")
}

func TestAMessageInWinmailDatIsNoProgram(t *testing.T) {
	title := tnefAttribute(tnefTitle, "Node.js\x00")
	object := tnefAttribute(tnefProperties, le32(1)+mapiProperty(0x0D, propertyData, strings.Repeat("i", 16)+makeTNEF()))
	placeholder := tnefAttribute(tnefData, "This attachment is a MAPI 1.0 embedded message and is not supported by this mail system.\x00")
	wantClasses(t, "winmail.dat", makeTNEF(title+placeholder+object))
	wantClasses(t, "winmail.dat", makeTNEF(title+tnefAttribute(tnefData, "run()")+object), "winmail.dat › Node.js windows-programs")
	wantClasses(t, "winmail.dat", makeTNEF(title+tnefAttribute(tnefData, makeTNEF())), "winmail.dat › Node.js windows-programs")
}

func TestMacMetadataOfAFolderIsNoProgram(t *testing.T) {
	wantClasses(t, "site.zip", zipFromPairs(t, "__MACOSX/._shop.com", "\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X"))
}

package attachment

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
)

// windowsProgram returns a minimal Windows executable header.
func windowsProgram() string {
	head := make([]byte, 0x40, 0x100)
	copy(head, "MZ\x90\x00")
	binary.LittleEndian.PutUint32(head[0x3C:], 0x40)
	return string(append(head, "PE\x00\x00\x64\x86 and so on"...))
}

func TestProgramIsDetectedByContent(t *testing.T) {
	dos := "MZ\x90\x00" + strings.Repeat("\x00", 200)
	jpeg, pdf, plainText := "\xFF\xD8\xFF\xE0 a photograph", "%PDF-1.7", "Dear Piet,\r\n\r\nthe boxes are on their way.\r\n"
	for _, c := range []struct {
		names   string // separated by |
		mime    string
		content string
		want    string
	}{
		{"setup.exe", "", windowsProgram(), "windows-programs"},
		{"SETUP.EXE. ", "", windowsProgram(), "windows-programs"},
		{"setup.scr", "", windowsProgram(), "windows-programs"},
		{"photo.jpg", "image/jpeg", windowsProgram(), "windows-renamed"},
		{"", "", windowsProgram(), "windows-renamed"},
		{"invoice.pdf.exe", "", windowsProgram(), "windows-renamed"},
		{"invoice.pdf" + strings.Repeat(" ", 40) + ".exe", "", windowsProgram(), "windows-renamed"},
		{"photo\u202Egpj.exe", "", windowsProgram(), "windows-renamed"},
		{"setup.v1.2.exe", "", windowsProgram(), "windows-programs"},
		{"photo.jpg|setup.exe", "", windowsProgram(), "windows-renamed"},
		{"setup.exe|=?utf-8?q?setup=2Eexe?=", "", windowsProgram(), "windows-programs"},
		{"game.com", "", dos, "dos-programs"},
		{"game.dat", "", dos, "dos-renamed"},

		// These are detected by name.
		{"clean.bat", "", "del *.tmp\r\n", "dos-programs"},
		{"clean.bat.txt", "", "del *.tmp\r\n", ""},
		{"script.js", "", "var a = 1", "windows-programs"},
		{"order.pdf.js", "", "var a = 1", "windows-renamed"},
		{"link.url", "", "[InternetShortcut]\r\nURL=http://shop.example/", "windows-programs"},

		// These are detected by their first words.
		{"notes.bak", "", "@echo off\r\ndel *.tmp\r\n", "dos-renamed"},
		{"notes.txt", "", "\r\n@ECHO OFF\r\n", "dos-renamed"},
		{"notes.txt", "", "rem clean up\r\n@echo off\r\n", "dos-renamed"},
		{"notes.txt", "", "Windows Registry Editor Version 5.00\r\n", "windows-renamed"},
		{"notes.txt", "", "\xFF\xFEW\x00i\x00n\x00d\x00o\x00w\x00s\x00 \x00R\x00e\x00g\x00i\x00s\x00t\x00r\x00y\x00 \x00E\x00d\x00i\x00t\x00o\x00r\x00 \x00V\x00e\x00r\x00s\x00i\x00o\x00n\x00", "windows-renamed"},

		// These occur in real mail.
		{"photo.jpg", "image/jpeg", jpeg, ""},
		{"Order from shop.example.com", "message/rfc822", plainText, ""},
		{"www.shop.com", "text/html", "plain words", ""},
		{"config.sys", "", "FILES=40", ""},
		{"rates.iqy", "", "WEB\r\n1\r\nhttp://world.example/", "windows-programs"},
		{"MZ-12.txt", "", "MZ is how the names of our boxes begin, and there are many of them in this list. MZ 1, MZ 2, MZ 3", ""},
		{"remarks.txt", "", "rem: call Piet", ""},
		{"letter.txt", "", plainText, ""},
		{"invoice.exe", "", jpeg, ""}, // Windows cannot run it
		{"order.js", "", "GIF89a=1;run()", "windows-programs"},
		{"order.bat", "", "%PDF-1.7\r\ndel *.*", "dos-programs"},
		{"order.hta", "", "GIF89a<script>", "html-applications"},

		// The media type is only a last resort, because web shops use it for any download.
		{"invoice.pdf", "application/x-msdownload", pdf, ""},
		{"list.csv", "application/x-msdownload", "a;b;c", ""},
		{"data.bin", "application/x-msdownload", "\x01\x02\x03", "programs-in-documents"},

		{"page.hta", "", "<html>", "html-applications"},
		{"page.html", "application/hta", "<html>", "html-applications"},
		{"order.txt.{3050F4D8-98B5-11CF-BB82-00AA00BDCE0B}", "", "<html>", "class-id-names"},
		{"order.{3050f4d8-98b5-11cf-bb82-00aa00bdce0b}. .", "", "plain words", "class-id-names"},
		{"{3050F4D8-98B5-11CF-BB82-00AA00BDCE0B}.txt", "", "plain words", ""},
	} {
		a := Attachment{Type: c.mime}
		if c.names != "" {
			a.Names = strings.Split(c.names, "|")
		}
		findings, _ := Classify(a, []byte(c.content))
		var got []string
		for _, f := range findings {
			got = append(got, string(f.Class))
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%q (%s) is %v, not %q", c.names, c.mime, findings, c.want)
		}
	}
}

func TestAPageIsAnApplicationWhateverItIsCalled(t *testing.T) {
	page := "<html><head>" + strings.Repeat("<!-- much comes first -->", 1000) + "<HTA:APPLICATION id=a>"
	for content, want := range map[string][]Class{page: {HTMLApplication}, strings.ToLower(page[:20_000]): nil} {
		if got := inspectBytes("page.html", []byte(content)); !slices.Equal(findingClasses(got), want) {
			t.Errorf("found %v, not %v", got, want)
		}
	}
}

func TestFileNamesAreSanitized(t *testing.T) {
	findings, _ := Classify(Attachment{Names: []string{"a\r\nb\x1b[31m\u202E" + strings.Repeat("é", 100) + ".exe"}}, []byte(windowsProgram()))
	if len(findings) != 1 || len(findings[0].Path[0]) > maxNameLen+len("…") || !strings.HasSuffix(findings[0].Path[0], "é.exe") || strings.ContainsAny(findings[0].Path[0], "\r\n\x1b\u202E") {
		t.Errorf("%+v", findings)
	}
}

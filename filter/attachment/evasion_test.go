package attachment

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// Archivers extract an entry of unknown type as a regular file (POSIX ustar, typeflag).
func TestTarEntryOfUnknownTypeIsInspected(t *testing.T) {
	for _, typeflag := range []byte("DMVZ") {
		var out bytes.Buffer
		w := tar.NewWriter(&out)
		if err := w.WriteHeader(&tar.Header{Typeflag: typeflag, Name: "setup.exe", Size: int64(len(exe)), Mode: 0o644}); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, exe); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		wantFindings(t, "invoice.tar", out.String(), "invoice.tar › setup.exe is a Windows program [windows-programs]")
	}
}

// If scripts could use up maxFindings, a customer who allows scripts would receive a disguised program that follows
// them.
func TestManyFindingsOfOneClassHideNoOther(t *testing.T) {
	files := make([]testFile, 2*maxFindings)
	for i := range files {
		files[i] = testFile{fmt.Sprintf("%d.js", i), "let a = 1\n"}
	}
	files = append(files, testFile{"invoice.pdf.exe", exe})
	findings := inspectBytes("site.zip", []byte(makeZip(t, files...)))
	if !slices.Contains(findingClasses(SanitizeFindings(findings)), WindowsRenamed) {
		t.Errorf("of %d findings none is of invoice.pdf.exe", len(findings))
	}
}

func TestTemplatesOfWebPagesAreNoBatchFiles(t *testing.T) {
	for name, text := range map[string]string{
		"user.component.html": "@if (user) {\n  <p>hello</p>\n}\n",
		"list.component.html": "@for (item of items; track item.id) {\n  <li></li>\n}\n",
		"page.blade.php":      "@if (Auth::check())\n  hello\n@endif\n",
		"mix.scss":            "@if not $wide {\n}\n",
	} {
		wantFindings(t, name, text)
	}
	for _, text := range []string{"@if not exist x.exe goto end\r\n", "@IF \"%1\"==\"\" goto end\r\n", "@for /f %%i in (a.txt) do %%i\r\n", "@for %%i in (*.exe) do %%i\r\n"} {
		wantFindings(t, "notes.bak", text, "notes.bak is a batch file with a misleading name [dos-renamed]")
	}
}

// 7-Zip opens files with any archive extension, and searches them for the start of an archive.
func TestAppendedArchiveIsFoundUnderAnyArchiveExtension(t *testing.T) {
	for _, name := range []string{"invoice.gz", "invoice.tgz", "invoice.cab", "invoice.tar"} {
		wantFindings(t, name, strings.Repeat("\x01\x02more", 9)+makeZip(t, testFile{"setup.exe", exe}), name+" › setup.exe is a Windows program [windows-programs]")
	}
}

// Archives that contain one large file are common, and inspecting one buffers both the archive and the file.
func TestLargeNestedArchiveIsInspected(t *testing.T) {
	tier.NoRace(t)
	limits := DefaultLimits()
	limits.Memory = 1 << 20
	for size, want := range map[int][]string{
		700 << 10: nil,
		2 << 20:   {"photos.zip cannot be inspected: inspection requires more than 1 MiB of memory [unreadable-files]"},
	} {
		content := makeZip(t, testFile{"all.zip", makeZip(t, testFile{"sea.jpg", fakeJPEG(size)})})
		ins := NewInspector(limits)
		ins.Inspect(Attachment{Names: []string{"photos.zip"}}, int64(len(content)), strings.NewReader(content))
		if got := formatFindings(ins.Findings()); !slices.Equal(got, want) {
			t.Errorf("%d bytes:\n got %q\nwant %q", size, got, want)
		}
		if ins.buffered != 0 {
			t.Errorf("%d buffered bytes leaked", ins.buffered)
		}
	}
}

// Opening invoice.zip starts an archiver, which finds the archive even if a document precedes it.
func TestNoOtherBeginningHidesAnArchive(t *testing.T) {
	for _, prefix := range []string{"%PDF-1.4\n", "<html></html>", "From: a@b.example\nMessage-ID: <1>\nSubject: x\n\nhello\n", "{\\rtf1 hello}", "\x89PNG\r\n\x1A\n"} {
		wantFindings(t, "invoice.zip", prefix+makeZip(t, testFile{"setup.exe", exe}), "invoice.zip › setup.exe is a Windows program [windows-programs]")
	}
	wantFindings(t, "page.zip", "<html>hello</html>")
	wantFindings(t, "page.zip", "<html><hta:application>", "page.zip is an HTML application, which runs with the user's full permissions [html-applications]")
}

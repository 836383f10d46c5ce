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

// Programs unpack what has a type that they do not know as a plain file (POSIX, ustar: typeflag).
func TestATarFileOfAnUnknownTypeIsLookedInto(t *testing.T) {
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
		finds(t, "invoice.tar", out.String(), "invoice.tar › setup.exe is a Windows program [windows-programs]")
	}
}

// A customer who lets scripts in would get a hidden program behind a hundred of them.
func TestManyFindingsOfOneClassHideNoOther(t *testing.T) {
	files := make([]packed, 2*maxFindings)
	for i := range files {
		files[i] = packed{fmt.Sprintf("%d.js", i), "let a = 1\n"}
	}
	files = append(files, packed{"invoice.pdf.exe", exe})
	found := lookAt("site.zip", []byte(zipped(t, files...)))
	if !slices.Contains(classes(Told(found)), WindowsRenamed) {
		t.Errorf("of %d findings none is of invoice.pdf.exe", len(found))
	}
}

func TestTemplatesOfWebPagesAreNoBatchFiles(t *testing.T) {
	for name, text := range map[string]string{
		"user.component.html": "@if (user) {\n  <p>hello</p>\n}\n",
		"list.component.html": "@for (item of items; track item.id) {\n  <li></li>\n}\n",
		"page.blade.php":      "@if (Auth::check())\n  hello\n@endif\n",
		"mix.scss":            "@if not $wide {\n}\n",
	} {
		finds(t, name, text)
	}
	for _, text := range []string{"@if not exist x.exe goto end\r\n", "@IF \"%1\"==\"\" goto end\r\n", "@for /f %%i in (a.txt) do %%i\r\n", "@for %%i in (*.exe) do %%i\r\n"} {
		finds(t, "notes.bak", text, "notes.bak is a batch file with a misleading name [dos-renamed]")
	}
}

// 7-Zip, which opens all that is called an archive, looks for where one begins.
func TestAnArchiveBehindSomethingElseIsFoundUnderTheNameOfAnother(t *testing.T) {
	for _, name := range []string{"invoice.gz", "invoice.tgz", "invoice.cab", "invoice.tar"} {
		finds(t, name, strings.Repeat("\x01\x02more", 9)+zipped(t, packed{"setup.exe", exe}), name+" › setup.exe is a Windows program [windows-programs]")
	}
}

// An archive with one large file takes room for both, and people send such.
func TestALargeArchiveInAnotherIsLookedInto(t *testing.T) {
	tier.NoRace(t)
	limits := Usual()
	limits.Held = 1 << 20
	for size, want := range map[int][]string{
		700 << 10: nil,
		2 << 20:   {"photos.zip cannot be inspected: inspection requires more than 1 MiB of memory [unreadable-files]"},
	} {
		content := zipped(t, packed{"all.zip", zipped(t, packed{"sea.jpg", photo(size)})})
		l := Begin(limits)
		l.Open(Attachment{Names: []string{"photos.zip"}}, int64(len(content)), strings.NewReader(content))
		if got := foundIn(l.Findings()); !slices.Equal(got, want) {
			t.Errorf("%d bytes:\n got %q\nwant %q", size, got, want)
		}
		if l.held != 0 {
			t.Errorf("%d bytes are held for nobody", l.held)
		}
	}
}

// Who opens invoice.zip starts a program for archives, and that finds the one behind the document.
func TestNoOtherBeginningHidesAnArchive(t *testing.T) {
	for _, begin := range []string{"%PDF-1.4\n", "<html></html>", "From: a@b.example\nMessage-ID: <1>\nSubject: x\n\nhello\n", "{\\rtf1 hello}", "\x89PNG\r\n\x1A\n"} {
		finds(t, "invoice.zip", begin+zipped(t, packed{"setup.exe", exe}), "invoice.zip › setup.exe is a Windows program [windows-programs]")
	}
	finds(t, "page.zip", "<html>hello</html>")
	finds(t, "page.zip", "<html><hta:application>", "page.zip is an HTML application, which runs with the user's full permissions [html-applications]")
}

package mailfile

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"bsmtpd/spool/folders"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// writeTree creates a directory with the given files, as pairs of name and content.
func writeTree(t *testing.T, files ...string) string {
	dir := t.TempDir()
	for file := range slices.Chunk(files, 2) {
		name := filepath.Join(dir, file[0])
		must(t, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(file[1]), 0o600))
	}
	return dir
}

func readMessage(t *testing.T, m *Message) []byte {
	t.Helper()
	r, err := m.Open()
	must(t, err)
	data, err := io.ReadAll(r)
	must(t, err, r.Close(), m.Verify())
	return data
}

func scan(t *testing.T, dir string, mbox bool) *Listing {
	t.Helper()
	format, _ := ParseUIDLFormat(DefaultUIDLFormat)
	s, err := OpenMaildir(dir, Options{UIDLFormat: format})
	if mbox {
		s, err = OpenMbox([]string{dir}, Options{UIDLFormat: format, ReuseXUIDL: true})
	}
	must(t, err)
	t.Cleanup(func() { s.Close() })
	l, err := s.Scan(t.Context(), func() {})
	must(t, err)
	l.Place("", false)
	return l
}

// wantListing compares the folders and messages of l with one line for each.
func wantListing(t *testing.T, l *Listing, want ...string) {
	t.Helper()
	var got []string
	for _, f := range l.Folders {
		got = append(got, fmt.Sprintf("%s %d/%d %t", f.Name, f.UIDValidity, f.UIDNext, f.Subscribed))
		for _, m := range f.Messages {
			got = append(got, fmt.Sprintf("%d %s %v %q", m.UID, m.UIDL, m.Flags.Names(), readMessage(t, m)))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func wantReports(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got the reports:\n%s\nwant %q", strings.Join(got, "\n"), want)
	}
}

func TestMaildirIsReadWithDovecotsFiles(t *testing.T) {
	l := scan(t, writeTree(t,
		"dovecot-uidlist", "3 V255 N2 Gabc\r\n3 W9 :b,S=2\r\n7 Pkept :a:2,\r\n8 :gone\r\n",
		"dovecot-keywords", "0 work\n2 bad(word\n",
		"subscriptions", "Caf&AOk-.A&-B\n",
		"cur/a:2,RSac", "a\nb\r\n\x00", "cur/b,S=2:2,DFT", "b\n", "new/c", "c\n", "tmp/d", "incomplete", "cur/e:2,", "",
		".Caf&AOk-.A&-B/cur/1", "1", ".Caf&AOk-.A&-B/dovecot-uidlist", "1 77 5\n4 1\n",
		".R&D/new/2", "2", ".Waiting/new/3", "3", ".100%/new/4", "4", "Nested/Deep/cur/5", "5",
	), false)
	wantListing(t, l,
		"INBOX 255/9 true", `3 00000003000000ff [\Flagged \Deleted \Draft] "b\r\n"`, `7 kept [\Seen \Answered work] "a\r\nb\r\n\x80"`, `0  [] "c\r\n"`,
		"100% 0/0 false", `0  [] "4"`, "Café/A&B 77/5 true", `4  [] "1"`, "R&D 0/0 false", `0  [] "2"`,
		"Waiting (imported) 0/0 false", `0  [] "3"`, "Nested/Deep 0/0 false", `0  [] "5"`)
	wantReports(t, l.Warnings, "bad(word", "empty file", ".100%: dovecot-uidlist is missing", ".R&D", ".Waiting", "Deep", "Waiting")
	wantReports(t, l.Problems)
}

func TestUnreadableFilesAreReportedAndTheRestIsRead(t *testing.T) {
	compress := func(newWriter func(io.Writer) (io.WriteCloser, error)) string {
		var buf bytes.Buffer
		w, err := newWriter(&buf)
		must(t, err)
		io.WriteString(w, "text\n")
		must(t, w.Close())
		return buf.String()
	}
	gz := compress(func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil })
	dir := writeTree(t, "dovecot-uidlist", "3 V1 N5\n1 :1\n2 :2\n3 :3\n2 :x\n", "cur/1", gz,
		"cur/2", compress(func(w io.Writer) (io.WriteCloser, error) { return xz.NewWriter(w) }),
		"cur/3", compress(func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) }),
		"cur/cut", gz[:len(gz)-5], "cur/encrypted", "CRYPTED\x03\x07...", "cur/huge", "")
	outside := writeTree(t, "cur/secret", "secret")
	must(t, os.Truncate(dir+"/cur/huge", folders.MaxImportBytes+1), os.Symlink(outside+"/cur/secret", dir+"/cur/link"),
		syscall.Mkfifo(dir+"/cur/pipe", 0o600), os.Symlink(outside, dir+"/.Outside"))
	must(t, os.Symlink(outside+"/away.sieve", dir+"/.dovecot.sieve"))
	l := scan(t, dir, false)
	wantListing(t, l, "INBOX 1/5 true", `1 0000000100000001 [] "text\r\n"`, `2 0000000200000001 [] "text\r\n"`, `3 0000000300000001 [] "text\r\n"`)
	wantReports(t, l.Problems, "cut: cannot decompress", "mail_crypt", "huge: the message exceeds", "link: path escapes", "pipe: not a regular file", ".Outside")
	wantReports(t, l.Warnings, "dovecot-uidlist:5")
}

func TestMessageIsFoundAfterARename(t *testing.T) {
	dir := writeTree(t, "new/a", "a", "cur/b:2,", "b")
	messages := scan(t, dir, false).Folders[0].Messages
	slices.SortFunc(messages, func(a, b *Message) int { return strings.Compare(a.Name, b.Name) })
	must(t, os.Rename(dir+"/new/a", dir+"/cur/a:2,S"), os.Remove(dir+"/cur/b:2,"))
	if data := readMessage(t, messages[0]); string(data) != "a" {
		t.Errorf("the renamed message: %q", data)
	}
	if err := messages[1].Verify(); err != ErrGone {
		t.Errorf("the deleted message: %v", err)
	}
}

func TestMessageMovedDuringAScanIsListedOnce(t *testing.T) {
	dir := writeTree(t, "cur/a", "a", ".B/cur/b", "b", ".C/dovecot-keywords", "")
	s, err := OpenMaildir(dir, Options{})
	must(t, err, os.Mkdir(dir+"/.C/cur", 0o700))
	defer s.Close()
	l, err := s.Scan(t.Context(), func() { os.Rename(dir+"/cur/a", dir+"/.C/cur/a") })
	must(t, err)
	wantListing(t, l, "INBOX 0/0 true", "B 0/0 true", `0  [] "b"`, "C 0/0 true", `0  [] "a"`)
}

const from = "From anna@else.example  Thu Nov 29 22:33:52 2001 +0200\n"

const sampleMbox = from + "X-IMAPbase: 255 0000000009 work\nX-UID: 4   \nStatus: RO\nX-Status: AF\nX-Keywords: work\n  more\nA: 1\n\n>From quoted\n\nFrom here on, no date\n\n" +
	from + "X-UID: 6\nX-UIDL: kept\nContent-Length: 56\n\n\n" + from + "\n" +
	from + "X-UID: 5\nContent-Length: 2\n\nwrong length\n" +
	"From - \n"

func TestMboxIsSplitAndDecoded(t *testing.T) {
	dir := writeTree(t, "inbox", sampleMbox, "A.sbd/B", "\ufeff"+strings.ReplaceAll(from+"X-Mozilla-Status: 0001\n\nb\n\nFrom \nC: 3", "\n", "\r\n"),
		"notes.txt", "text", "old.gz", "\x1f\x8b", ".imap/index", "index")
	l := scan(t, dir, true)
	wantListing(t, l, "INBOX 255/10 true",
		`4 00000004000000ff [\Seen \Answered \Flagged work more] "A: 1\r\n\r\nFrom quoted\r\n\r\nFrom here on, no date\r\n"`,
		fmt.Sprintf(`6 kept [] %q`, strings.ReplaceAll("\n\n"+from, "\n", "\r\n")), `0  [] "\r\nwrong length\r\nFrom - \r\n"`,
		"A/B 0/0 true", `0  [\Seen] "\r\nb\r\n"`, `0  [] "C: 3"`)
	wantReports(t, l.Warnings, "B: the file has no X-IMAPbase", "message 3: X-UID is missing", "notes.txt")
	wantReports(t, l.Problems, "old.gz")
	first := l.Folders[0].Messages[0]
	if want := time.Date(2001, 11, 29, 20, 33, 52, 0, time.UTC); !first.Date.Equal(want) {
		t.Errorf("date %v; want %v", first.Date, want)
	}
	must(t, os.WriteFile(dir+"/inbox", []byte(from+"B: 2\n"+sampleMbox), 0o600))
	if err := first.Verify(); err != ErrChanged {
		t.Errorf("after the file was rewritten: %v", err)
	}
}

func TestExportStaysInItsDirectoryAndIsReadBack(t *testing.T) {
	names := []string{"INBOX", "..", "../../x", ".", "A", "A/B", "INBOX/cur", "a.b", `c\2e`, "cur", "x.lock", "x.mbox", "~é&"}
	const data = "A: 1\r\n\r\nFrom x\r\n>From y\r\nCR\r\r\n\r\n"
	for _, mbox := range []bool{false, true} {
		parent := t.TempDir()
		w, err := Create(parent+"/a/export", mbox)
		must(t, err)
		m := &Message{UID: 3, UIDL: "uidl", Date: time.Unix(1e9, 0), Flags: folders.FlagSet{Flags: 31, Keywords: []string{"work"}}}
		var all []*Folder
		for _, name := range names {
			all = append(all, &Folder{Name: name, UIDValidity: 7, UIDNext: 9, Subscribed: name != "A", Messages: []*Message{m}})
		}
		messages := func(write WriteFunc) error { return write(m, []byte(data)) }
		must(t, w.Write(all, func(int) Messages { return messages }), w.Close())
		if files, _ := filepath.Glob(parent + "/*/*"); len(files) != 1 {
			t.Errorf("mbox %t: created %q", mbox, files)
		}
		l := scan(t, parent+"/a/export", mbox)
		slices.SortFunc(l.Folders, func(a, b *Folder) int { return slices.Index(names, a.Name) - slices.Index(names, b.Name) })
		var want []string
		for _, name := range names {
			uidl := map[string]string{"INBOX": "uidl"}[name]
			want = append(want, fmt.Sprintf("%s 7/9 %t", name, name != "A"), fmt.Sprintf(`3 %s [\Seen \Answered \Flagged \Deleted \Draft work] %q`, uidl, data))
		}
		wantListing(t, l, want...)
		if _, err := Create(parent+"/a/export", mbox); err == nil {
			t.Error("a second export to the same directory was accepted")
		}
	}
}

func TestUIDLFormats(t *testing.T) {
	for format, want := range map[string]string{
		"%v.%u": "255.26", "%08Xv%08Xu": "000000ff0000001a", "UID%u-%v": "UID26-255", "%f": "name", "%g": "guid",
		"%Mf": "b068931cc450442b63f5b3d276ea4297", "%{uid | hex(8)}%{uidvalidity | hex(8)}": "0000001a000000ff", "%m": "", "%{md5}": "", "%{uid | reverse}": "",
		"%{uid | hex(8)}.%{uidvalidity}": "0000001a.255", "%{filename | md5}": "b068931cc450442b63f5b3d276ea4297", "%{guid}": "guid",
		"%v": "", "%": "",
	} {
		f, err := ParseUIDLFormat(format)
		if got := f.expand(255, &Message{UID: 26, Name: "name"}, "guid"); got != want || (err != nil) != (want == "") {
			t.Errorf("%s gives %q, %v; want %q", format, got, err, want)
		}
	}
}

func FuzzControlFiles(f *testing.F) {
	f.Add("3 V1 N2\n1 Px :a\n")
	f.Add("Caf&AOk-/%08Xu")
	f.Fuzz(func(t *testing.T, text string) {
		uids := uidList{files: map[string]string{"a": "cur/a"}}
		for line := range strings.Lines(text) {
			if uids.addLine(line) != nil {
				break
			}
		}
		for name, r := range uids.records {
			if r.uid == 0 || r.uid >= uids.next {
				t.Fatalf("%q has UID %d; the next is %d", name, r.uid, uids.next)
			}
		}
		if format, err := ParseUIDLFormat(text); err == nil {
			format.expand(1, &Message{UID: 1}, "")
		}
		name := storableName(decodeLevels(strings.Split(text, "/")))
		for _, allDots := range []bool{false, true} {
			if got := decodeLevels(encodeLevels(name, allDots)); got != name {
				t.Fatalf("folder %q is read back as %q", name, got)
			}
		}
	})
}

package attachment

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"testing"

	"bsmtpd/test/measure"
	"bsmtpd/test/tier"

	"github.com/ulikunitz/xz"
	"github.com/ulikunitz/xz/lzma"
)

const programFinding = " is a Windows program [windows-programs]"

func TestAProgramInAZIPFileIsFoundHoweverItIsSent(t *testing.T) {
	z := makeZip(t, testFile{"photo.jpg", fakeJPEG(9000)}, testFile{"setup.exe", exe})
	wantFindings(t, "invoice.zip", z, "invoice.zip › setup.exe"+programFinding)
	wantFindings(t, "invoice.rar", z, "invoice.rar › setup.exe"+programFinding)
	wantFindings(t, "twice.zip", makeZip(t, testFile{"invoice.zip", z}), "twice.zip › invoice.zip › setup.exe"+programFinding)
	wantFindings(t, "up.zip", makeZip(t, testFile{"../../Start Menu/run.exe", exe}), "up.zip › ../../Start Menu/run.exe"+programFinding)
	wantFindings(t, "back.zip", makeZip(t, testFile{`folder\run.exe`, exe}), `back.zip › folder\run.exe`+programFinding)
	wantFindings(t, "front.zip", "From here on it is a ZIP file.\r\n"+z, "front.zip › setup.exe"+programFinding)
	wantFindings(t, "photo.zip", fakeJPEG(5000)+z, "photo.zip › setup.exe"+programFinding)
	wantFindings(t, "behind.zip", z+"\r\n-- \r\nsent by a mail program", "behind.zip › setup.exe"+programFinding)

	long := strings.Repeat("long", 10_000) + ".exe"
	if findings := inspectBytes("long.zip", []byte(makeZip(t, testFile{long, exe}))); len(findings) != 1 || findings[0].Class != WindowsProgram || len(findings[0].Path[1]) > 100 {
		t.Errorf("long name: %q", formatFindings(findings))
	}
}

func TestBenignZIPFilesAreClean(t *testing.T) {
	wantFindings(t, "empty.zip", makeZip(t))
	wantFindings(t, "folder.zip", makeZip(t, testFile{"empty/", ""}, testFile{"nothing.txt", ""}))
	wantFindings(t, "photos.zip", makeZip(t, testFile{"a.jpg", fakeJPEG(90_000)}, testFile{"b.jpg", fakeJPEG(100)}))
	wantFindings(t, "page.zip", "<html>This file is no longer there.</html>")
}

// A ZIP file lists its members in both the central directory and the local headers. A scanner that reads only one
// list can miss a file that the recipient's archiver extracts.
func TestAFileThatOnlyOneListOfAZIPFileNamesIsFound(t *testing.T) {
	clean, dirty := makeRawZip(zipFile{name: "a.txt", content: "text"}), makeRawZip(zipFile{name: "setup.exe", content: exe})
	wantFindings(t, "headers.zip", dirty.locals+clean.assemble(), "headers.zip › setup.exe"+programFinding)

	both := makeRawZip(zipFile{name: "a.txt", localName: "setup.exe", content: exe})
	if got := findingClasses(inspectBytes("names.zip", []byte(both.assemble()))); !containsAll(got, WindowsProgram) {
		t.Errorf("names differ: %v", got)
	}
	other := makeRawZip(zipFile{name: "setup.exe", localName: "a.txt", content: exe})
	if got := findingClasses(inspectBytes("names.zip", []byte(other.assemble()))); !containsAll(got, WindowsProgram) {
		t.Errorf("names differ: %v", got)
	}
	// Two concatenated archives have two central directories, and archivers differ in which one they use.
	second := clean.assemble() + dirty.assemble()
	wantFindings(t, "second.zip", second, "second.zip › setup.exe"+programFinding)
}

func TestADamagedZIPFileIsReadAsFarAsItGoes(t *testing.T) {
	z := makeZip(t, testFile{"setup.exe", exe}, testFile{"photo.jpg", fakeJPEG(100_000)}, testFile{"last.jpg", fakeJPEG(100_000)})
	wantFindings(t, "cut.zip", z[:len(z)/3], "cut.zip › setup.exe"+programFinding)
	wantFindings(t, "directory.zip", z[:len(z)-60], "directory.zip › setup.exe"+programFinding)

	stored := makeRawZip(zipFile{name: "a.dat", content: fakeJPEG(1000)[20:]}).assemble()
	wantFindings(t, "stored.zip", stored[:500], "stored.zip › a.dat cannot be inspected: it is truncated [unreadable-files]")

	inner := makeZip(t, testFile{"a.jpg", fakeJPEG(100_000)}, testFile{"b.zip", fakeJPEG(2000)})
	z = makeZip(t, testFile{"photo.jpg", fakeJPEG(100_000)}, testFile{"inner.zip", inner})
	wantFindings(t, "outer.zip", z[:len(z)-50_000], "outer.zip › inner.zip cannot be inspected: it is truncated [unreadable-files]")
}

func TestAnEncryptedZIPFileSaysSoOnceAndItsNamesCount(t *testing.T) {
	encrypted := func(name string) zipFile { return zipFile{name: name, content: "\x01\x02\x03 secret", flags: 1} }
	z := makeRawZip(encrypted("a.txt"), encrypted("b.txt"), encrypted("setup.exe"), zipFile{name: "open.scr", content: exe})
	wantFindings(t, "locked.zip", z.assemble(),
		"locked.zip › a.txt is encrypted [encrypted-files]",
		"locked.zip › setup.exe"+programFinding,
		"locked.zip › open.scr"+programFinding)
}

func TestWhateverMethodAZIPFileUses(t *testing.T) {
	var x bytes.Buffer
	w, err := xz.NewWriter(&x)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, exe)
	_ = w.Close()
	var lzmaBuf bytes.Buffer
	lw, err := lzma.WriterConfig{Size: int64(len(exe)), SizeInHeader: true}.NewWriter(&lzmaBuf)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(lw, exe)
	_ = lw.Close()
	asLZMA := "\x10\x02\x05\x00" + lzmaBuf.String()[:5] + lzmaBuf.String()[13:]

	for _, c := range []struct {
		method  uint16
		content string
		want    string
	}{
		{0, exe, programFinding},
		{14, asLZMA, programFinding},
		{95, x.String(), programFinding},
		{9, "\x01", " cannot be inspected: its compression (Deflate64) is not supported [unreadable-files]"},
		{93, makeZstd(t, exe), programFinding},
		{77, "\x01", " cannot be inspected: its compression (method 77) is not supported [unreadable-files]"},
	} {
		name := "a.dat"
		want := "m.zip › a.dat" + c.want
		if c.want == programFinding {
			name, want = "a.exe", "m.zip › a.exe"+c.want
		}
		wantFindings(t, "m.zip", makeRawZip(zipFile{name: name, content: c.content, method: c.method, size: len(exe)}).assemble(), want)
	}
}

func TestZIPNameCharsetsAreDecoded(t *testing.T) {
	wantFindings(t, "dos.zip", makeRawZip(zipFile{name: "gr\x81\xE1e.exe", content: exe}).assemble(), "dos.zip › grüße.exe"+programFinding)
	wantFindings(t, "utf.zip", makeRawZip(zipFile{name: "grüße.exe", content: exe}).assemble(), "utf.zip › grüße.exe"+programFinding)
	wantFindings(t, "nul.zip", makeRawZip(zipFile{name: "setup.exe\x00.txt", content: exe}).assemble(), "nul.zip › setup.exe"+programFinding)
}

// A ZIP file nested in another does not compress further, so it is often stored uncompressed.
func TestAZIPFileInAZIPFileIsNotCopied(t *testing.T) {
	inner := makeRawZip(zipFile{name: "photo.jpg", content: fakeJPEG(100) + strings.Repeat("photo", 8<<20)}, zipFile{name: "setup.exe", content: exe}).assemble()
	wantFindings(t, "outer.zip", makeRawZip(zipFile{name: "inner.zip", content: inner}).assemble(), "outer.zip › inner.zip › setup.exe"+programFinding)
}

func TestSplitZIPIsUnreadable(t *testing.T) {
	z := "PK\x07\x08" + makeRawZip(zipFile{name: "photo.jpg", content: fakeJPEG(50_000)}).locals
	wantFindings(t, "holiday.z01", z[:30_000], "holiday.z01 cannot be inspected: it is part of a split ZIP archive [unreadable-files]")
	wantFindings(t, "holiday.z02", fakeJPEG(5000)[100:], "holiday.z02 cannot be inspected: it is part of a multi-volume archive [unreadable-files]")
	wantFindings(t, "holiday.7z.002", fakeJPEG(5000)[100:], "holiday.7z.002 cannot be inspected: it is part of a multi-volume archive [unreadable-files]")
}

func TestZIPBombsAreUnreadable(t *testing.T) {
	tier.NoRace(t)
	zeros := strings.Repeat("\x00", 2<<20)
	flat := makeZip(t, testFile{"zeros", zeros})
	var many []testFile
	for i := range 17 {
		many = append(many, testFile{fmt.Sprint(i, ".zip"), flat})
	}

	understated := makeRawZip(zipFile{name: "a.txt", content: deflateZeros(t, 10<<20), method: 8, size: 1000})

	gz := makeGzip(t, strings.Repeat("\x00", 10<<20))
	inside := zipFile{name: "lie.gz", content: gz[:len(gz)-4] + "\x01\x00\x00\x00"}

	// All directory entries point to the same data.
	same := makeRawZip(zipFile{name: "a", content: deflateZeros(t, 1<<20), method: 8, size: 1 << 20})
	same.directory = strings.Repeat(same.directory, 40)
	same.files = 40

	deep := "text"
	for i := range 20 {
		deep = makeZip(t, testFile{fmt.Sprint(i, ".zip"), deep})
	}

	full := makeRawZip(zipFile{name: "a", content: ""})
	full.directory, full.files = strings.Repeat(full.directory, 100_000), 100_000

	for _, b := range []bomb{
		{"42.zip", 590, makeZip(t, many...), sizeLimitText},
		{"lie.zip", 200, understated.assemble(), sizeLimitText},
		{"gz.zip", 210, makeRawZip(inside).assemble(), sizeLimitText},
		{"overlap.zip", 670, same.assemble(), sizeLimitText},
		{"deep.zip", 820, deep, "files are nested more than 10 levels deep"},
		{"many.zip", 18000, full.assemble(), "the message has more than 10000 files"},
	} {
		cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
		measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
	}
}

// zipFile describes a member for makeRawZip, which can write headers that no regular archiver would.
type zipFile struct {
	name      string
	localName string // name in the local header; defaults to name
	content   string // already compressed
	method    uint16
	flags     uint16
	size      int // declared uncompressed size; defaults to len(content)
}

// zipParts holds the local entries and the central directory of a ZIP file.
type zipParts struct {
	locals, directory string
	files             int
}

func makeRawZip(files ...zipFile) (out zipParts) {
	le := binary.LittleEndian
	for _, f := range files {
		if f.localName == "" {
			f.localName = f.name
		}
		if f.size == 0 {
			f.size = len(f.content)
		}
		common := le.AppendUint16(nil, 20)
		common = le.AppendUint16(common, f.flags)
		common = le.AppendUint16(common, f.method)
		common = le.AppendUint32(common, 0)
		common = le.AppendUint32(common, crc32.ChecksumIEEE([]byte(f.content)))
		common = le.AppendUint32(common, uint32(len(f.content)))
		common = le.AppendUint32(common, uint32(f.size))
		name := func(s string) []byte { return le.AppendUint16(bytes.Clone(common), uint16(len(s))) }
		entry := append(name(f.name), make([]byte, 12)...)
		entry = le.AppendUint32(entry, uint32(len(out.locals)))
		out.directory += "PK\x01\x02\x14\x00" + string(entry) + f.name
		out.locals += "PK\x03\x04" + string(name(f.localName)) + "\x00\x00" + f.localName + f.content
		out.files++
	}
	return out
}

// assemble returns the complete ZIP file.
func (z zipParts) assemble() string {
	le := binary.LittleEndian
	end := le.AppendUint16([]byte("PK\x05\x06\x00\x00\x00\x00"), uint16(z.files))
	end = le.AppendUint16(end, uint16(z.files))
	end = le.AppendUint32(end, uint32(len(z.directory)))
	end = le.AppendUint32(end, uint32(len(z.locals)))
	return z.locals + z.directory + string(end) + "\x00\x00"
}

// deflateZeros returns a raw Deflate stream of size zero bytes.
func deflateZeros(t testing.TB, size int64) string {
	t.Helper()
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	fw, err := w.Create("a")
	if err == nil {
		_, err = io.CopyN(fw, zeroReader{}, size)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	r, err := zip.NewReader(bytes.NewReader(out.Bytes()), int64(out.Len()))
	if err != nil {
		t.Fatal(err)
	}
	raw, err := r.File[0].OpenRaw()
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(raw)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func containsAll(got []Class, want ...Class) bool {
	for _, w := range want {
		if !strings.Contains(fmt.Sprint(got), string(w)) {
			return false
		}
	}
	return true
}

func FuzzZIP(f *testing.F) {
	a, b := zipFile{name: "a.txt", content: "text"}, zipFile{name: "b.txt", localName: "b.exe", content: "more"}
	f.Add([]byte(makeRawZip(a, b).assemble()))
	f.Add([]byte(makeRawZip(a, b).locals + makeRawZip(b).assemble()))
	f.Add([]byte(makeZip(f, testFile{"a.txt", "text"}, testFile{"b.zip", makeZip(f, testFile{"c.txt", "text"})})))
	f.Fuzz(func(t *testing.T, data []byte) { inspectFuzzInput(t, "a.zip", data, (*Inspector).inspectZip) })
}

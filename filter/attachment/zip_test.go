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

	"bsmtpd/test/tier"

	"github.com/ulikunitz/xz"
	"github.com/ulikunitz/xz/lzma"
)

const isProgram = " is a Windows program [windows-programs]"

func TestAProgramInAZIPFileIsFoundHoweverItIsSent(t *testing.T) {
	z := zipped(t, packed{"photo.jpg", photo(9000)}, packed{"setup.exe", exe})
	finds(t, "invoice.zip", z, "invoice.zip › setup.exe"+isProgram)
	finds(t, "invoice.rar", z, "invoice.rar › setup.exe"+isProgram)
	finds(t, "twice.zip", zipped(t, packed{"invoice.zip", z}), "twice.zip › invoice.zip › setup.exe"+isProgram)
	finds(t, "up.zip", zipped(t, packed{"../../Start Menu/run.exe", exe}), "up.zip › ../../Start Menu/run.exe"+isProgram)
	finds(t, "back.zip", zipped(t, packed{`folder\run.exe`, exe}), `back.zip › folder\run.exe`+isProgram)
	finds(t, "front.zip", "From here on it is a ZIP file.\r\n"+z, "front.zip › setup.exe"+isProgram)
	finds(t, "photo.zip", photo(5000)+z, "photo.zip › setup.exe"+isProgram)
	finds(t, "behind.zip", z+"\r\n-- \r\nsent by a mail program", "behind.zip › setup.exe"+isProgram)

	long := strings.Repeat("long", 10_000) + ".exe"
	if found := lookAt("long.zip", []byte(zipped(t, packed{long, exe}))); len(found) != 1 || found[0].Class != WindowsProgram || len(found[0].Path[1]) > 100 {
		t.Errorf("long name: %q", foundIn(found))
	}
}

func TestHonestZIPFilesAreClean(t *testing.T) {
	finds(t, "empty.zip", zipped(t))
	finds(t, "folder.zip", zipped(t, packed{"empty/", ""}, packed{"nothing.txt", ""}))
	finds(t, "photos.zip", zipped(t, packed{"a.jpg", photo(90_000)}, packed{"b.jpg", photo(100)}))
	finds(t, "page.zip", "<html>This file is no longer there.</html>")
}

// A ZIP file has two lists of its files. Mail scanners have read one, and customers' programs the other.
func TestAFileThatOnlyOneListOfAZIPFileNamesIsFound(t *testing.T) {
	clean, dirty := zipMade(zipFile{name: "a.txt", content: "text"}), zipMade(zipFile{name: "setup.exe", content: exe})
	finds(t, "headers.zip", dirty.locals+clean.whole(), "headers.zip › setup.exe"+isProgram)

	both := zipMade(zipFile{name: "a.txt", local: "setup.exe", content: exe})
	if got := classes(lookAt("names.zip", []byte(both.whole()))); !containsAll(got, WindowsProgram) {
		t.Errorf("names differ: %v", got)
	}
	other := zipMade(zipFile{name: "setup.exe", local: "a.txt", content: exe})
	if got := classes(lookAt("names.zip", []byte(other.whole()))); !containsAll(got, WindowsProgram) {
		t.Errorf("names differ: %v", got)
	}
	// A second directory, which some take: its comment ends with the first.
	second := clean.whole() + dirty.whole()
	finds(t, "second.zip", second, "second.zip › setup.exe"+isProgram)
}

func TestADamagedZIPFileIsReadAsFarAsItGoes(t *testing.T) {
	z := zipped(t, packed{"setup.exe", exe}, packed{"photo.jpg", photo(100_000)}, packed{"last.jpg", photo(100_000)})
	finds(t, "cut.zip", z[:len(z)/3], "cut.zip › setup.exe"+isProgram)
	finds(t, "directory.zip", z[:len(z)-60], "directory.zip › setup.exe"+isProgram)

	stored := zipMade(zipFile{name: "a.dat", content: photo(1000)[20:]}).whole()
	finds(t, "stored.zip", stored[:500], "stored.zip › a.dat cannot be inspected: it is truncated [unreadable-files]")

	inner := zipped(t, packed{"a.jpg", photo(100_000)}, packed{"b.zip", photo(2000)})
	z = zipped(t, packed{"photo.jpg", photo(100_000)}, packed{"inner.zip", inner})
	finds(t, "outer.zip", z[:len(z)-50_000], "outer.zip › inner.zip cannot be inspected: it is truncated [unreadable-files]")
}

func TestAnEncryptedZIPFileSaysSoOnceAndItsNamesCount(t *testing.T) {
	locked := func(name string) zipFile { return zipFile{name: name, content: "\x01\x02\x03 secret", flags: 1} }
	z := zipMade(locked("a.txt"), locked("b.txt"), locked("setup.exe"), zipFile{name: "open.scr", content: exe})
	finds(t, "locked.zip", z.whole(),
		"locked.zip › a.txt is encrypted [encrypted-files]",
		"locked.zip › setup.exe"+isProgram,
		"locked.zip › open.scr"+isProgram)
}

func TestWhateverMethodAZIPFileUses(t *testing.T) {
	var x bytes.Buffer
	w, err := xz.NewWriter(&x)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, exe)
	_ = w.Close()
	var l bytes.Buffer
	lw, err := lzma.WriterConfig{Size: int64(len(exe)), SizeInHeader: true}.NewWriter(&l)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(lw, exe)
	_ = lw.Close()
	asLZMA := "\x10\x02\x05\x00" + l.String()[:5] + l.String()[13:]

	for _, c := range []struct {
		method  uint16
		content string
		want    string
	}{
		{0, exe, isProgram},
		{14, asLZMA, isProgram},
		{95, x.String(), isProgram},
		{9, "\x01", " cannot be inspected: its compression (Deflate64) is not supported [unreadable-files]"},
		{93, "\x01", " cannot be inspected: its compression (Zstandard) is not supported [unreadable-files]"},
		{77, "\x01", " cannot be inspected: its compression (method 77) is not supported [unreadable-files]"},
	} {
		name := "a.dat"
		want := "m.zip › a.dat" + c.want
		if c.want == isProgram {
			name, want = "a.exe", "m.zip › a.exe"+c.want
		}
		finds(t, "m.zip", zipMade(zipFile{name: name, content: c.content, method: c.method, size: len(exe)}).whole(), want)
	}
}

func TestNamesInZIPFilesAreReadInTheirOwnLetters(t *testing.T) {
	finds(t, "dos.zip", zipMade(zipFile{name: "gr\x81\xE1e.exe", content: exe}).whole(), "dos.zip › grüße.exe"+isProgram)
	finds(t, "utf.zip", zipMade(zipFile{name: "grüße.exe", content: exe}).whole(), "utf.zip › grüße.exe"+isProgram)
	finds(t, "nul.zip", zipMade(zipFile{name: "setup.exe\x00.txt", content: exe}).whole(), "nul.zip › setup.exe"+isProgram)
}

// People put a ZIP file into another one, which does not get shorter by that.
func TestAZIPFileInAZIPFileIsNotCopied(t *testing.T) {
	inner := zipMade(zipFile{name: "photo.jpg", content: photo(100) + strings.Repeat("photo", 8<<20)}, zipFile{name: "setup.exe", content: exe}).whole()
	finds(t, "outer.zip", zipMade(zipFile{name: "inner.zip", content: inner}).whole(), "outer.zip › inner.zip › setup.exe"+isProgram)
}

func TestPartsOfAZIPFileInSeveralFilesAreClosed(t *testing.T) {
	z := "PK\x07\x08" + zipMade(zipFile{name: "photo.jpg", content: photo(50_000)}).locals
	finds(t, "holiday.z01", z[:30_000], "holiday.z01 cannot be inspected: it is part of a split ZIP archive [unreadable-files]")
	finds(t, "holiday.z02", photo(5000)[100:], "holiday.z02 cannot be inspected: it is part of a multi-volume archive [unreadable-files]")
	finds(t, "holiday.7z.002", photo(5000)[100:], "holiday.7z.002 cannot be inspected: it is part of a multi-volume archive [unreadable-files]")
}

func TestZIPBombsAreClosed(t *testing.T) {
	tier.NoRace(t)
	zeros := strings.Repeat("\x00", 2<<20)
	flat := zipped(t, packed{"zeros", zeros})
	var many []packed
	for i := range 17 {
		many = append(many, packed{fmt.Sprint(i, ".zip"), flat})
	}
	bursts(t, "42.zip", zipped(t, many...), burst)

	lie := zipMade(zipFile{name: "a.txt", content: deflated(t, 10<<20), method: 8, size: 1000})
	bursts(t, "lie.zip", lie.whole(), burst)

	gz := gzipped(t, strings.Repeat("\x00", 10<<20))
	inside := zipFile{name: "lie.gz", content: gz[:len(gz)-4] + "\x01\x00\x00\x00"}
	bursts(t, "gz.zip", zipMade(inside).whole(), burst)

	// All members of the directory have the same content.
	same := zipMade(zipFile{name: "a", content: deflated(t, 1<<20), method: 8, size: 1 << 20})
	same.directory = strings.Repeat(same.directory, 40)
	same.files = 40
	bursts(t, "overlap.zip", same.whole(), burst)

	deep := "text"
	for i := range 20 {
		deep = zipped(t, packed{fmt.Sprint(i, ".zip"), deep})
	}
	bursts(t, "deep.zip", deep, "files are nested more than 10 levels deep")

	full := zipMade(zipFile{name: "a", content: ""})
	full.directory, full.files = strings.Repeat(full.directory, 100_000), 100_000
	bursts(t, "many.zip", full.whole(), "the message has more than 10000 files")
}

// zipFile is one that a test puts into a ZIP file, as nobody else would.
type zipFile struct {
	name    string
	local   string // name in its own header; empty: the same
	content string // packed
	method  uint16
	flags   uint16
	size    int // unpacked; 0: as packed
}

// zipParts are the pieces of a ZIP file.
type zipParts struct {
	locals, directory string
	files             int
}

func zipMade(files ...zipFile) (out zipParts) {
	le := binary.LittleEndian
	for _, f := range files {
		if f.local == "" {
			f.local = f.name
		}
		if f.size == 0 {
			f.size = len(f.content)
		}
		same := le.AppendUint16(nil, 20)
		same = le.AppendUint16(same, f.flags)
		same = le.AppendUint16(same, f.method)
		same = le.AppendUint32(same, 0)
		same = le.AppendUint32(same, crc32.ChecksumIEEE([]byte(f.content)))
		same = le.AppendUint32(same, uint32(len(f.content)))
		same = le.AppendUint32(same, uint32(f.size))
		name := func(s string) []byte { return le.AppendUint16(bytes.Clone(same), uint16(len(s))) }
		entry := append(name(f.name), make([]byte, 12)...)
		entry = le.AppendUint32(entry, uint32(len(out.locals)))
		out.directory += "PK\x01\x02\x14\x00" + string(entry) + f.name
		out.locals += "PK\x03\x04" + string(name(f.local)) + "\x00\x00" + f.local + f.content
		out.files++
	}
	return out
}

// whole is the ZIP file.
func (z zipParts) whole() string {
	le := binary.LittleEndian
	end := le.AppendUint16([]byte("PK\x05\x06\x00\x00\x00\x00"), uint16(z.files))
	end = le.AppendUint16(end, uint16(z.files))
	end = le.AppendUint32(end, uint32(len(z.directory)))
	end = le.AppendUint32(end, uint32(len(z.locals)))
	return z.locals + z.directory + string(end) + "\x00\x00"
}

// deflated are so many zeros.
func deflated(t testing.TB, size int64) string {
	t.Helper()
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	add, err := w.Create("a")
	if err == nil {
		_, err = io.CopyN(add, zeros{}, size)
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

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func containsAll(got []Class, want ...Class) bool {
	for _, w := range want {
		if !strings.Contains(fmt.Sprint(got), string(w)) {
			return false
		}
	}
	return true
}

func FuzzZIP(f *testing.F) {
	a, b := zipFile{name: "a.txt", content: "text"}, zipFile{name: "b.txt", local: "b.exe", content: "more"}
	f.Add([]byte(zipMade(a, b).whole()))
	f.Add([]byte(zipMade(a, b).locals + zipMade(b).whole()))
	f.Add([]byte(zipped(f, packed{"a.txt", "text"}, packed{"b.zip", zipped(f, packed{"c.txt", "text"})})))
	f.Fuzz(func(t *testing.T, data []byte) { opensAnything(t, "a.zip", data, (*Look).zip) })
}

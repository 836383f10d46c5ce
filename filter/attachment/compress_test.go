package attachment

import (
	"archive/tar"
	"bytes"
	"io"
	"strings"
	"testing"

	"bsmtpd/test/measure"
	"bsmtpd/test/tier"

	"github.com/ulikunitz/xz"
	"github.com/ulikunitz/xz/lzma"
)

func makeXZ(t testing.TB, content string) string {
	t.Helper()
	var out bytes.Buffer
	w, err := xz.WriterConfig{DictCap: 1 << 16, BlockSize: 1 << 20}.NewWriter(&out)
	if err == nil {
		_, err = io.WriteString(w, content)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestAPackedProgramIsFound(t *testing.T) {
	wantFindings(t, "setup.exe.gz", makeGzip(t, exe), "setup.exe.gz › setup.exe"+programFinding)
	wantFindings(t, "setup.exe.xz", makeXZ(t, exe), "setup.exe.xz › setup.exe"+programFinding)
	wantFindings(t, "setup.exe.bz2", exeBzip2, "setup.exe.bz2 › setup.exe"+programFinding)
	wantFindings(t, "photo.jpg.gz", makeGzip(t, exe), "photo.jpg.gz › photo.jpg is a Windows program with a misleading name [windows-renamed]")

	var old bytes.Buffer
	w, err := lzma.NewWriter(&old)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, exe)
	_ = w.Close()
	wantFindings(t, "setup.exe.lzma", old.String(), "setup.exe.lzma › setup.exe"+programFinding)

	twice := makeGzip(t, makeGzip(t, makeTar(t, testFile{"setup.exe", exe})))
	wantFindings(t, "all.tar.gz.gz", twice, "all.tar.gz.gz › all.tar.gz › all.tar › setup.exe"+programFinding)
	wantFindings(t, "all.txz", makeXZ(t, makeTar(t, testFile{"setup.exe", exe})), "all.txz › all.tar › setup.exe"+programFinding)
}

func TestBenignCompressedFilesAreClean(t *testing.T) {
	tier.NoRace(t)
	logs := strings.Repeat("2026-12-21 07:00:00 host mail: delivered\n", 200_000) + fakeJPEG(100_000)
	wantFindings(t, "mail.log.gz", makeGzip(t, logs))
	wantFindings(t, "mail.log.xz", makeXZ(t, logs[len(logs)-2<<20:]))
	wantFindings(t, "empty.gz", makeGzip(t, ""))
	wantFindings(t, "empty.xz", makeXZ(t, ""))
	wantFindings(t, "photos.tgz", makeGzip(t, makeTar(t, testFile{"a.jpg", fakeJPEG(50_000)}, testFile{"b.jpg", fakeJPEG(50_000)})))
}

// Mail clients may append text to a file, which then takes the place of the size in the gzip trailer.
func TestGzipTrailingDataIsNotItsSize(t *testing.T) {
	wantFindings(t, "text.gz", makeGzip(t, fakeJPEG(100_000)[20:])+"\r\n-- \r\nsent by a mail program")
}

func TestBlocksOfBzip2AreFoundAtAnyBit(t *testing.T) {
	for shift := range 8 {
		var out []byte
		block, last := append([]byte("\x31\x41\x59\x26\x53\x59"), fakeJPEG(30)...), byte(0)
		for _, b := range bytes.Repeat(block, 10) {
			out = append(out, last<<(8-shift)|b>>shift)
			last = b
		}
		if runs := countShortBzip2Blocks(out); runs != 9 {
			t.Errorf("moved by %d bits: %d short blocks before others, not 9", shift, runs)
		}
	}
}

func TestDamagedCompressedFilesAreUnreadable(t *testing.T) {
	text := fakeJPEG(100_000)[20:]
	wantFindings(t, "cut.gz", makeGzip(t, text)[:2000], "cut.gz › cut cannot be inspected: it is truncated [unreadable-files]")
	wantFindings(t, "cut.xz", makeXZ(t, text)[:2000], "cut.xz › cut cannot be inspected: it is truncated [unreadable-files]")
	wantFindings(t, "bad.gz", "\x1F\x8B\x08 no", "bad.gz cannot be inspected: this gzip file is damaged [unreadable-files]")
}

func TestCompressionBombsAreUnreadable(t *testing.T) {
	tier.NoRace(t)
	zeros := strings.Repeat("\x00", 10<<20)
	valid := makeGzip(t, zeros)

	// This 32-byte block decompresses to 45 million zero bytes.
	block := "\x31\x41\x59\x26\x53\x59\x0e\x09\xe2\xdf\x01\x5f\x8e\x40\x00\xc0\x00\x00\x08\x20\x00\x30\x80\x4d\x46\x42\xa0\x25\xa9\x0a\x80\x97"

	for _, b := range []bomb{
		{"zeros.gz", 200, valid, sizeLimitText},
		{"lie.gz", 200, valid[:len(valid)-4] + "\x01\x00\x00\x00", sizeLimitText},
		{"twice.gz", 280, makeGzip(t, valid), sizeLimitText},
		{"tar.tgz", 150, makeGzip(t, makeTar(t, testFile{"a.txt", "text"})+zeros), sizeLimitText},
		{"zeros.xz", 17, makeXZ(t, zeros), sizeLimitText},
		{"zeros.bz2", 4700, "BZh9" + strings.Repeat(block, 1000), sizeLimitText},
	} {
		cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
		measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
	}
}

func TestFilesAreFoundInEachTarFormat(t *testing.T) {
	long := strings.Repeat("folder/", 30) + "setup.exe"
	for _, format := range []tar.Format{tar.FormatPAX, tar.FormatGNU} {
		var out bytes.Buffer
		w := tar.NewWriter(&out)
		_ = w.WriteHeader(&tar.Header{Name: "folder/", Typeflag: tar.TypeDir, Format: format})
		_ = w.WriteHeader(&tar.Header{Name: "link", Linkname: "/etc/passwd", Typeflag: tar.TypeSymlink, Format: format})
		if err := w.WriteHeader(&tar.Header{Name: long, Size: int64(len(exe)), Format: format}); err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(w, exe)
		_ = w.Close()
		if findings := inspectBytes("a.tar", out.Bytes()); len(findings) != 1 || findings[0].Class != WindowsProgram {
			t.Errorf("%v: %q", format, formatFindings(findings))
		}
	}
	old := []byte(makeTar(t, testFile{"setup.exe", exe}))
	clear(old[257:265]) // archives from before 1988 have no magic number
	sum := 0
	for i, b := range old[:512] {
		if i < 148 || i >= 156 {
			sum += int(b)
		} else {
			sum += ' '
		}
	}
	copy(old[148:], []byte{'0' + byte(sum>>12&7), '0' + byte(sum>>9&7), '0' + byte(sum>>6&7), '0' + byte(sum>>3&7), '0' + byte(sum&7), 0, ' ', ' '})
	wantFindings(t, "old.tar", string(old), "old.tar › setup.exe"+programFinding)
	wantFindings(t, "cut.tar", string(old[:1024]), "cut.tar › setup.exe"+programFinding,
		"cut.tar › setup.exe cannot be inspected: it is truncated [unreadable-files]", "cut.tar cannot be inspected: it is truncated [unreadable-files]")
}

func TestSparseTarEntryHitsSizeLimit(t *testing.T) {
	head := make([]byte, 512) // header of a GNU sparse file that is a single hole
	copy(head, "hole")
	copy(head[100:], "0000644\x000000000\x000000000\x0000000000000\x0000000000000\x00        S")
	copy(head[257:], "ustar  \x00")
	copy(head[483:], "77777777777\x00")
	sum := 0
	for _, b := range head {
		sum += int(b)
	}
	copy(head[148:], []byte{'0' + byte(sum>>15&7), '0' + byte(sum>>12&7), '0' + byte(sum>>9&7), '0' + byte(sum>>6&7), '0' + byte(sum>>3&7), '0' + byte(sum&7), 0, ' '})
	b := bomb{"sparse.tar", 21, string(head) + strings.Repeat("\x00", 1024), sizeLimitText}
	cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
	measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
}

// exeBzip2 is exe compressed with bzip2, for which Go has no writer.
const exeBzip2 = "\x42\x5A\x68\x39\x31\x41\x59\x26\x53\x59\x1E\xAC\x71\x01\x00\x00\x38\x4F\x00\x60\x00\x01\x00\x42\x02\x40\x10\x0E\x00\xA0\x00\x31\x03\x40\xD0\x0A\x54\x9A\x0D\x1A\x79\x8E\x7A\xE1\x7D\x42\xC7\x7A\xCE\x75\xA2\x2D\x91\x6C\x8B\x64\x5F\x8B\xB9\x22\x9C\x28\x48\x0F\x56\x38\x80\x80"

func FuzzXZ(f *testing.F) {
	f.Add([]byte(makeXZ(f, "text")))
	f.Add([]byte(makeXZ(f, strings.Repeat("text", 1000)) + makeXZ(f, "more")))
	f.Fuzz(func(t *testing.T, data []byte) { inspectFuzzInput(t, "a.xz", data, (*Inspector).inspectXZ) })
}

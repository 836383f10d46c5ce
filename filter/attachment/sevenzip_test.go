package attachment

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"bsmtpd/test/measure"
	"bsmtpd/test/tier"

	"github.com/ulikunitz/xz/lzma"
)

// makeSevenZip returns a solid 7z archive that uses the given method and properties. content is the already
// compressed data of the files.
func makeSevenZip(method, props, content string, files ...testFile) string {
	number := func(n int) string { // always uses the 9-byte encoding
		return "\xFF" + string(binary.LittleEndian.AppendUint64(nil, uint64(n)))
	}
	size, names, sizes := 0, "", ""
	for i, f := range files {
		size += len(f.content)
		if i < len(files)-1 {
			sizes += number(len(f.content))
		}
		for _, u := range append(utf16.Encode([]rune(f.name)), 0) {
			names += string(binary.LittleEndian.AppendUint16(nil, u))
		}
	}
	coder := string([]byte{byte(len(method))}) + method
	if props != "" {
		coder = string([]byte{byte(0x20 | len(method))}) + method + number(len(props)) + props
	}
	head := "\x01\x04" +
		"\x06" + number(0) + number(1) + "\x09" + number(len(content)) + "\x00" +
		"\x07\x0B" + number(1) + "\x00" + number(1) + coder +
		"\x0C" + number(size) + "\x00" +
		"\x08\x0D" + number(len(files)) + "\x09" + sizes + "\x00\x00" +
		"\x05" + number(len(files)) + "\x11" + number(len(names)+1) + "\x00" + names + "\x00\x00"
	return wrapSevenZip(content, head)
}

// wrapSevenZip returns an archive that consists of the signature header, content and the header head.
func wrapSevenZip(content, head string) string {
	le := binary.LittleEndian
	start := le.AppendUint64(nil, uint64(len(content)))
	start = le.AppendUint64(start, uint64(len(head)))
	start = le.AppendUint32(start, crc32.ChecksumIEEE([]byte(head)))
	return "7z\xBC\xAF\x27\x1C\x00\x04" + string(le.AppendUint32(nil, crc32.ChecksumIEEE(start))) + string(start) + content + head
}

// compressLZMA compresses content, and returns the LZMA properties and the raw stream.
func compressLZMA(t testing.TB, content string) (props, compressed string) {
	t.Helper()
	var out bytes.Buffer
	w, err := lzma.WriterConfig{Size: int64(len(content)), SizeInHeader: true, DictCap: 1 << 16}.NewWriter(&out)
	if err == nil {
		_, err = io.WriteString(w, content)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.String()[:5], out.String()[13:]
}

func TestAProgramInA7zArchiveIsFound(t *testing.T) {
	files := []testFile{{"photo.jpg", fakeJPEG(30_000)}, {"setup.exe", exe}, {"b.jpg", fakeJPEG(100)}}
	data := files[0].content + files[1].content + files[2].content
	wantFindings(t, "a.7z", makeSevenZip("\x00", "", data, files...), "a.7z › setup.exe"+programFinding)
	props, compressed := compressLZMA(t, data)
	solid := makeSevenZip(sevenZipLZMA, props, compressed, files...)
	wantFindings(t, "solid.7z", solid, "solid.7z › setup.exe"+programFinding)
	wantFindings(t, "solid.zip", solid, "solid.zip › setup.exe"+programFinding)
	wantFindings(t, "cut.7z", solid[:len(solid)-10], "cut.7z cannot be inspected: this 7z archive is damaged [unreadable-files]")
}

func TestAnEncrypted7zArchiveIsNotTried(t *testing.T) {
	// Trying a password would never finish, because the key derivation has 2^62 rounds.
	encrypted := makeSevenZip(sevenZipAES, "\x3E", "secret", testFile{"a.txt", "secre"}, testFile{"setup.exe", "t"})
	wantFindings(t, "locked.7z", encrypted, "locked.7z › a.txt is encrypted [encrypted-files]", "locked.7z › setup.exe"+programFinding)
}

func Test7zBombsAreUnreadable(t *testing.T) {
	tier.NoRace(t)
	props, packedText := compressLZMA(t, "text")
	huge := props[:1] + "\x00\x00\x00\x80"

	zeros := strings.Repeat("\x00", 9<<20)
	props, packedZeros := compressLZMA(t, zeros)

	for _, b := range []bomb{
		{"dictionary.7z", 60, makeSevenZip(sevenZipLZMA, huge, packedText, testFile{"a.txt", "text"}), "unpacking requires more than 64 MiB of memory"},
		{"dictionary2.7z", 60, makeSevenZip(sevenZipLZMA2, "\x28", "\x00", testFile{"a.txt", "text"}), "unpacking requires more than 64 MiB of memory"},
		{"zeros.7z", 90, makeSevenZip(sevenZipLZMA, props, packedZeros, testFile{"a.txt", zeros}), sizeLimitText},
		// A tiny header that declares four billion streams.
		{"streams.7z", 15, wrapSevenZip("", "\x01\x04\x06\x00\xF0\xFF\xFF\xFF\xFF\x0A\x01"), "this 7z archive is damaged"},
		{"files.7z", 15, wrapSevenZip("", "\x01\x05\xF0\xFF\xFF\xFF\xFF\x0E"), "this 7z archive is damaged"},
	} {
		cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
		measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
	}
}

func Test7zArchivePropertiesCannotHideTheFileCount(t *testing.T) {
	h, err := readSevenZipHeader([]byte(wrapSevenZip("", "\x01\x02\x00\x05\x7F\x00\x00")))
	if err == nil {
		t.Errorf("a header that declares 127 files was accepted with %d", h.files)
	}
}

func FuzzSevenHeader(f *testing.F) {
	for _, name := range []string{"test-documents.7z", "full_encrypted.7z", "test7Z_protected_passTika.7z"} {
		data, err := os.ReadFile(filepath.Join("testdata/documents", name))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(makeSevenZip("\x00", "", "text", testFile{"a.txt", "text"})))
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := readSevenZipHeader(data)
		if err == nil && (h.files > maxSevenZipCount || len(h.folders) > maxSevenZipCount) {
			t.Errorf("%d files in %d folders", h.files, len(h.folders))
		}
	})
}

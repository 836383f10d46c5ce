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

	"bsmtpd/test/tier"

	"github.com/ulikunitz/xz/lzma"
)

// sevened is a 7z archive whose files are packed together, with a method that has these properties.
// content is what they are when it has done its work.
func sevened(method, props, content string, files ...packed) string {
	number := func(n int) string { // in its longest form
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
	return sevenWhole(content, head)
}

// sevenWhole puts a header behind content, and before it where that stands.
func sevenWhole(content, head string) string {
	le := binary.LittleEndian
	start := le.AppendUint64(nil, uint64(len(content)))
	start = le.AppendUint64(start, uint64(len(head)))
	start = le.AppendUint32(start, crc32.ChecksumIEEE([]byte(head)))
	return "7z\xBC\xAF\x27\x1C\x00\x04" + string(le.AppendUint32(nil, crc32.ChecksumIEEE(start))) + string(start) + content + head
}

// lzmaed is content as LZMA packs it, and its properties.
func lzmaed(t testing.TB, content string) (props, packed string) {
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
	files := []packed{{"photo.jpg", photo(30_000)}, {"setup.exe", exe}, {"b.jpg", photo(100)}}
	all := files[0].content + files[1].content + files[2].content
	finds(t, "a.7z", sevened("\x00", "", all, files...), "a.7z › setup.exe"+isProgram)
	props, packed := lzmaed(t, all)
	solid := sevened(sevenLZMA, props, packed, files...)
	finds(t, "solid.7z", solid, "solid.7z › setup.exe"+isProgram)
	finds(t, "solid.zip", solid, "solid.zip › setup.exe"+isProgram)
	finds(t, "cut.7z", solid[:len(solid)-10], "cut.7z cannot be inspected: this 7z archive is damaged [unreadable-files]")
}

func TestAnEncrypted7zArchiveIsNotTried(t *testing.T) {
	// Trying a password would take until the end of the world: 2 to the power of 62 rounds.
	locked := sevened(sevenAES, "\x3E", "secret", packed{"a.txt", "secre"}, packed{"setup.exe", "t"})
	finds(t, "locked.7z", locked, "locked.7z › a.txt is encrypted [encrypted-files]", "locked.7z › setup.exe"+isProgram)
}

func Test7zBombsAreClosed(t *testing.T) {
	tier.NoRace(t)
	props, packedText := lzmaed(t, "text")
	huge := props[:1] + "\x00\x00\x00\x80"
	bursts(t, "dictionary.7z", sevened(sevenLZMA, huge, packedText, packed{"a.txt", "text"}), "unpacking requires more than 64 MiB of memory")
	bursts(t, "dictionary2.7z", sevened(sevenLZMA2, "\x28", "\x00", packed{"a.txt", "text"}), "unpacking requires more than 64 MiB of memory")

	zeros := strings.Repeat("\x00", 9<<20)
	props, packedZeros := lzmaed(t, zeros)
	bursts(t, "zeros.7z", sevened(sevenLZMA, props, packedZeros, packed{"a.txt", zeros}), burst)

	// A header of a few bytes that speaks of four billion streams.
	bursts(t, "streams.7z", sevenWhole("", "\x01\x04\x06\x00\xF0\xFF\xFF\xFF\xFF\x0A\x01"), "this 7z archive is damaged")
	bursts(t, "files.7z", sevenWhole("", "\x01\x05\xF0\xFF\xFF\xFF\xFF\x0E"), "this 7z archive is damaged")
}

func FuzzSevenHeader(f *testing.F) {
	for _, name := range []string{"test-documents.7z", "full_encrypted.7z", "test7Z_protected_passTika.7z"} {
		data, err := os.ReadFile(filepath.Join("testdata/documents", name))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(sevened("\x00", "", "text", packed{"a.txt", "text"})))
	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := readSevenHeader(data)
		if err == nil && (h.files > maxSevenCount || len(h.folders) > maxSevenCount) {
			t.Errorf("%d files in %d folders", h.files, len(h.folders))
		}
	})
}

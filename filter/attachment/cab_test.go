package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"os"
	"strings"
	"testing"

	"bsmtpd/test/measure"
)

// makeCab returns a cabinet with one folder. method is 0 for no compression and 1 for MSZIP.
func makeCab(t testing.TB, method uint16, files ...testFile) string {
	t.Helper()
	le := binary.LittleEndian
	var list, content []byte
	for _, f := range files {
		list = le.AppendUint32(list, uint32(len(f.content)))
		list = le.AppendUint32(list, uint32(len(content)))
		list = append(list, make([]byte, 8)...)
		list = append(list, f.name+"\x00"...)
		content = append(content, f.content...)
	}
	const blockSize = 32 << 10
	var blocks, prev []byte
	count := 0
	for ; len(content) > 0; count++ {
		block := content[:min(blockSize, len(content))]
		content = content[len(block):]
		data := block
		if method == 1 {
			var out bytes.Buffer
			w, err := flate.NewWriterDict(&out, 9, prev)
			if err == nil {
				_, err = w.Write(block)
			}
			if err == nil {
				err = w.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
			data, prev = append([]byte("CK"), out.Bytes()...), block
		}
		blocks = append(blocks, 0, 0, 0, 0)
		blocks = le.AppendUint16(blocks, uint16(len(data)))
		blocks = le.AppendUint16(blocks, uint16(len(block)))
		blocks = append(blocks, data...)
	}
	const filesOffset = 36 + 8
	out := append([]byte("MSCF"), make([]byte, 12)...)
	out = le.AppendUint32(out, filesOffset)
	out = append(out, 0, 0, 0, 0, 3, 1, 1, 0)
	out = le.AppendUint16(out, uint16(len(files)))
	out = append(out, make([]byte, 6)...)
	out = le.AppendUint32(out, uint32(filesOffset+len(list)))
	out = le.AppendUint16(out, uint16(count))
	out = le.AppendUint16(out, method)
	return string(out) + string(list) + string(blocks)
}

func TestAProgramInACabinetIsFound(t *testing.T) {
	files := []testFile{{"photo.jpg", fakeJPEG(90_000)}, {"text.txt", strings.Repeat("text ", 20_000)}, {"setup.exe", exe}}
	wantFindings(t, "stored.cab", makeCab(t, 0, files...), "stored.cab › setup.exe"+programFinding)
	c := makeCab(t, 1, files...)
	wantFindings(t, "packed.cab", c, "packed.cab › setup.exe"+programFinding)
	wantFindings(t, "packed.zip", c, "packed.zip › setup.exe"+programFinding)
	wantFindings(t, "cut.cab", c[:1000], "cut.cab › photo.jpg cannot be inspected: it is truncated [unreadable-files]",
		"cut.cab › text.txt cannot be inspected: it is truncated [unreadable-files]",
		"cut.cab › setup.exe"+programFinding,
		"cut.cab › setup.exe cannot be inspected: it is truncated [unreadable-files]")
	wantFindings(t, "lzx.cab", makeCab(t, 3, files...), "lzx.cab › photo.jpg cannot be inspected: LZX compression is not supported [unreadable-files]",
		"lzx.cab › setup.exe"+programFinding)
}

func TestCabBombIsUnreadable(t *testing.T) {
	zeros := strings.Repeat("\x00", 1<<20)
	c := makeCab(t, 1, testFile{"a", zeros}, testFile{"b", "text"})
	b := bomb{"big.cab", 27, strings.Replace(c, "\x00\x00\x10\x00\x00\x00\x00\x00", "\x00\x00\x00\x70\x00\x00\x00\x00", 1), sizeLimitText}
	cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
	measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
}

func FuzzCab(f *testing.F) {
	data, err := os.ReadFile("testdata/documents/test-documents.cab")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data[:4000])
	f.Add([]byte(makeCab(f, 0, testFile{"a.txt", "text"}, testFile{"b.txt", "more"})))
	f.Add([]byte(makeCab(f, 1, testFile{"a.txt", "text"}, testFile{"b.txt", "more"})))
	f.Fuzz(func(t *testing.T, data []byte) { inspectFuzzInput(t, "a.cab", data, (*Inspector).inspectCab) })
}

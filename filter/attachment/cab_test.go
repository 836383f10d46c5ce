package attachment

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"os"
	"strings"
	"testing"
)

// cabbed is a cabinet with one folder, whose blocks are packed by method: 0 not at all, 1 MSZIP.
func cabbed(t testing.TB, method uint16, files ...packed) string {
	t.Helper()
	le := binary.LittleEndian
	var list, all []byte
	for _, f := range files {
		list = le.AppendUint32(list, uint32(len(f.content)))
		list = le.AppendUint32(list, uint32(len(all)))
		list = append(list, make([]byte, 8)...)
		list = append(list, f.name+"\x00"...)
		all = append(all, f.content...)
	}
	const most = 32 << 10
	var blocks, before []byte
	count := 0
	for ; len(all) > 0; count++ {
		one := all[:min(most, len(all))]
		all = all[len(one):]
		data := one
		if method == 1 {
			var out bytes.Buffer
			w, err := flate.NewWriterDict(&out, 9, before)
			if err == nil {
				_, err = w.Write(one)
			}
			if err == nil {
				err = w.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
			data, before = append([]byte("CK"), out.Bytes()...), one
		}
		blocks = append(blocks, 0, 0, 0, 0)
		blocks = le.AppendUint16(blocks, uint16(len(data)))
		blocks = le.AppendUint16(blocks, uint16(len(one)))
		blocks = append(blocks, data...)
	}
	const lists = 36 + 8
	out := append([]byte("MSCF"), make([]byte, 12)...)
	out = le.AppendUint32(out, lists)
	out = append(out, 0, 0, 0, 0, 3, 1, 1, 0)
	out = le.AppendUint16(out, uint16(len(files)))
	out = append(out, make([]byte, 6)...)
	out = le.AppendUint32(out, uint32(lists+len(list)))
	out = le.AppendUint16(out, uint16(count))
	out = le.AppendUint16(out, method)
	return string(out) + string(list) + string(blocks)
}

func TestAProgramInACabinetIsFound(t *testing.T) {
	files := []packed{{"photo.jpg", photo(90_000)}, {"text.txt", strings.Repeat("text ", 20_000)}, {"setup.exe", exe}}
	finds(t, "stored.cab", cabbed(t, 0, files...), "stored.cab › setup.exe"+isProgram)
	c := cabbed(t, 1, files...)
	finds(t, "packed.cab", c, "packed.cab › setup.exe"+isProgram)
	finds(t, "packed.zip", c, "packed.zip › setup.exe"+isProgram)
	finds(t, "cut.cab", c[:1000], "cut.cab › photo.jpg cannot be inspected: it is truncated [unreadable-files]",
		"cut.cab › text.txt cannot be inspected: it is truncated [unreadable-files]",
		"cut.cab › setup.exe"+isProgram,
		"cut.cab › setup.exe cannot be inspected: it is truncated [unreadable-files]")
	finds(t, "lzx.cab", cabbed(t, 3, files...), "lzx.cab › photo.jpg cannot be inspected: LZX compression is not supported [unreadable-files]",
		"lzx.cab › setup.exe"+isProgram)
}

func TestACabinetWhoseFilesAllBeginAtTheEndIsClosed(t *testing.T) {
	zeros := strings.Repeat("\x00", 1<<20)
	c := cabbed(t, 1, packed{"a", zeros}, packed{"b", "text"})
	bursts(t, "big.cab", strings.Replace(c, "\x00\x00\x10\x00\x00\x00\x00\x00", "\x00\x00\x00\x70\x00\x00\x00\x00", 1), burst)
}

func FuzzCab(f *testing.F) {
	data, err := os.ReadFile("testdata/documents/test-documents.cab")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data[:4000])
	f.Add([]byte(cabbed(f, 0, packed{"a.txt", "text"}, packed{"b.txt", "more"})))
	f.Add([]byte(cabbed(f, 1, packed{"a.txt", "text"}, packed{"b.txt", "more"})))
	f.Fuzz(func(t *testing.T, data []byte) { opensAnything(t, "a.cab", data, (*Look).cab) })
}

package vba

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestPackedTextIsUnpacked(t *testing.T) {
	for compressed, want := range map[string]string{
		"012FB000236161616263646582660070616768696A013808616B6C00306D6E6F700671027004107273747576107778797A003C": "#aaabcdefaaaaghijaaaaaklaaamnopqaaaaaaaaaaaarstuvwxyzaaa",
		"0127B000417474726962757400652056425F4E616D0065203D202261220D800A61626364656606F0000D0A":                 "Attribute VB_Name = \"a\"\r\nabcdefAttribute\r\n",
		"01023061626300000000": "abc", // an uncompressed chunk followed by zero padding
	} {
		b, err := hex.DecodeString(compressed)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Decompress(b, 1<<20); err != nil || string(got) != want {
			t.Errorf("%q, %v; not %q", got, err, want)
		}
	}
}

func TestDamagedTextIsReadUpToTheDamage(t *testing.T) {
	for name, c := range map[string]struct{ compressed, want string }{
		"nothing":                     {"", ""},
		"another beginning":           {"\x02\x02\xB0\x00ab", ""},
		"no chunk":                    {"\x01\x02\x10\x00ab", ""},
		"half a chunk":                {"\x01\x08\xB0\x00ab", "ab"},
		"a reference before all":      {"\x01\x04\xB0\x02a\xFF\xFF", "a"},
		"half a reference":            {"\x01\x03\xB0\x02a\x00", "a"},
		"a chunk with more than 4096": {"\x01\x06\xB0\x06a\xFF\x0F\xFF\x0F", strings.Repeat("a", chunkSize)},
	} {
		if got, err := Decompress([]byte(c.compressed), 1<<20); !errors.Is(err, ErrDamaged) || string(got) != c.want {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
	}
}

func TestTextThatExpandsWithoutEndIsCutOff(t *testing.T) {
	chunk := "\x03\xB0\x02a\xFC\x0F" // one literal and a copy token that repeats it 4095 times
	got, err := Decompress([]byte("\x01"+strings.Repeat(chunk, 100_000)), 1<<20)
	if !errors.Is(err, ErrTooLong) || len(got) != 1<<20 {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

// dirRecord encodes a record of a dir stream.
func dirRecord(id uint16, content string) string {
	b := binary.LittleEndian.AppendUint16(nil, id)
	return string(binary.LittleEndian.AppendUint32(b, uint32(len(content)))) + content
}

func TestModulesAreListedInAnyOrderOfTheirRecords(t *testing.T) {
	version := "\x09\x00\x04\x00\x00\x00" + "\x01\x00\x00\x00\x02\x00" // declares 4 bytes but has 6
	list := dirRecord(3, "\xE4\x04") + version +
		dirRecord(recordName, "M?") + dirRecord(recordNameUnicode, "M\x00\x16\x04") + dirRecord(recordStream, "S1") + dirRecord(0x7777, "new") + dirRecord(recordOffset, "\x10\x00\x00\x00") + dirRecord(recordModuleEnd, "") +
		dirRecord(recordOffset, "\x20\x00\x00\x00") + dirRecord(recordStreamUnicode, "S\x002\x00") + dirRecord(recordName, "Two") + dirRecord(recordModuleEnd, "")
	want := []Module{{"M\u0416", "S1", 16}, {"Two", "S2", 32}}
	if got, err := ParseModules([]byte(list + dirRecord(recordEnd, ""))); err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v", got, err)
	}
	if got, err := ParseModules([]byte(list + "\x10")); err == nil || !slices.Equal(got, want) {
		t.Errorf("without an end: %v, %v", got, err)
	}
}

func TestLinesAreWhatVBASees(t *testing.T) {
	for text, want := range map[string][]Line{
		"A = 1\r\n\r\n  B = 2  \rC":               {{"a = 1", ""}, {"b = 2", ""}, {"c", ""}},
		"Call X( _\r\n  1, _\n  2)\nY":            {{"call x(   1,   2)", ""}, {"y", ""}},
		"x = \"It's \"\"so\"\"\" & y ' \"what\"?": {{`x = """""" & y`, "it's  so  "}},
		"Rem a: b\nRemove x: rem\nx: Rem y":       {{"remove x:", ""}, {"x:", ""}},
		"' a comment _\nthat goes on\nx":          {{"x", ""}},
		"x _":                                     {{"x _", ""}},
		"\"open":                                  {{`""`, "open "}},
	} {
		var got []Line
		for l := range Lines(text) {
			got = append(got, l)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: %q", text, got)
		}
	}
}

func FuzzModule(f *testing.F) {
	for _, s := range []string{
		"012FB000236161616263646582660070616768696A013808616B6C00306D6E6F700671027004107273747576107778797A003C",
		"0127B000417474726962757400652056425F4E616D0065203D202261220D800A61626364656606F0000D0A",
	} {
		b, _ := hex.DecodeString(s)
		f.Add(b)
	}
	f.Add([]byte("Sub A() _\n: x = \"b\"\"\" ' c"))
	f.Fuzz(func(t *testing.T, b []byte) {
		const limit = 1 << 16
		text, err := ExtractSource(b, 0, limit)
		if len(text) > limit || err == nil && len(text) == 0 && FindSource(b) >= 0 {
			t.Errorf("%d bytes, %v", len(text), err)
		}
		list, _ := ParseModules(text)
		more, _ := ParseModules(b)
		if len(list)+len(more) > len(text)+len(b) {
			t.Error("modules from nowhere")
		}
		for _, text := range []string{string(text), string(b)} {
			size := 0
			for l := range Lines(text) {
				if l.Code == "" {
					t.Error("an empty line")
				}
				size += len(l.Code) + len(l.Strings)
			}
			if size > 4*len(text) {
				t.Errorf("%d bytes became %d", len(text), size)
			}
		}
	})
}

package attachment

import (
	"strings"
	"testing"
)

func TestPackedBlocksOfDrawingsAreUnpacked(t *testing.T) {
	for compressed, want := range map[string]string{
		"\xFFabcdefgh\x01i": "abcdefghi",
		"\x07abc\xEE\xF3":   "abcabcabc",          // an overlapping match with distance 3 and length 6
		"\x01a\x10\x00":     "a" + "\x00\x00\x00", // the window initially holds zeros
		"\x01a\xEE":         "a",                  // truncated
		"\x01a\xEE\xFF":     strings.Repeat("a", 19),
	} {
		if got := decompressVisio([]byte(compressed), 1000); string(got) != want {
			t.Errorf("%q: %q, not %q", compressed, got, want)
		}
	}
	if got := decompressVisio([]byte("\x01a"+strings.Repeat("\x00"+strings.Repeat("\xEE\xFF", 8), 1000)), 1000); len(got) > 1000+8*18 {
		t.Errorf("%d bytes, and 1000 were asked for", len(got))
	}
}

// makeVisio returns a Visio stream with one list of the given type, which holds content in two fragments.
func makeVisio(content string, kind int) string {
	pointer := func(kind, offset, length, form int) string {
		return u32(kind) + u32(0) + u32(offset) + u32(length) + u16(form)
	}
	list := func(pointers ...string) string {
		return u32(8) + u32(0) + u32(len(pointers)) + u32(0) + strings.Join(pointers, "")
	}
	const head = visioTrailerOffset + visioPointerSize
	half := len(content) / 2
	one, two := "\x00\x00\x00\x00"+content[:half], "\x00\x00\x00\x00"+content[half:]
	oleList := list(pointer(visioOLEData, head, len(one), 0x40), pointer(visioOLEData, head+len(one), len(two), 0x40))
	listOffset := head + len(content) + 8
	top := list(pointer(kind, listOffset, len(oleList), 0x50))
	return strings.Repeat("\x00", visioTrailerOffset) + pointer(0x14, listOffset+len(oleList), len(top), 0x50) + one + two + oleList + top
}

func TestMacrosOfDrawingsAreFound(t *testing.T) {
	project := string(cfbBuilder{streams: makeVBAProject(map[string]string{"M": compressVBA("Attribute\nSub A()\nBeep\nEnd Sub")})}.bytes())
	wantUnordered(t, "a.vsd", cfbBuilder{streams: map[string]string{"VisioDocument": makeVisio(project, visioOLEList)}}.bytes(), "a.vsd has macros in 1 module [old-macros]")
	wantUnordered(t, "a.vsd", cfbBuilder{streams: map[string]string{"VisioDocument": makeVisio(project, 0x17)}}.bytes())
	document := string(readTestdata(t, "SimpleMacro.doc"))
	wantUnordered(t, "a.vsd", cfbBuilder{streams: map[string]string{"VisioDocument": makeVisio(document, visioOLEList)}}.bytes(),
		"a.vsd > an embedded Word document has macros in 1 module [old-macros]")
}

package attachment

import (
	"slices"
	"strings"
	"testing"
)

// inspectReturned returns the classes of the findings for an attachment of a returned message.
func inspectReturned(name, content string) []Class {
	ins := NewInspector(DefaultLimits())
	ins.Inspect(Attachment{Names: []string{name}, Returned: true}, int64(len(content)), strings.NewReader(content))
	return findingClasses(ins.Findings())
}

func TestReturnedFilesMayBeTruncatedAnywhere(t *testing.T) {
	photos := []testFile{{"a.jpg", fakeJPEG(3000)}, {"b.jpg", fakeJPEG(9000)}}
	files := map[string]string{"a.zip": makeZip(t, photos...), "a.tgz": makeGzip(t, makeTar(t, photos...)),
		"a.tzst": makeZstd(t, makeTar(t, photos...))}
	for _, name := range []string{"SampleDoc.doc", "SampleDoc.docx", "SampleSS.xls", "test-documents.7z", "test-documents.cab"} {
		files[name] = string(readTestdata(t, name))
	}
	for name, content := range files {
		for i := 1; i < 20; i++ {
			if got := inspectReturned(name, content[:len(content)*i/20]); got != nil {
				t.Errorf("%d/20 of %s: %v", i, name, got)
			}
		}
	}
}

func TestTruncationHidesNothingInAReturnedFile(t *testing.T) {
	cut := func(s string, n int) string { return s[:len(s)-n] }
	script := makeZip(t, testFile{"a.js", "run()"})
	for _, c := range []struct {
		name, content string
		want          Class
	}{
		{"a.zip", makeZip(t, testFile{"setup.exe", exe + fakeJPEG(9000)})[:1000], WindowsProgram},
		{"a.zip.gz", cut(makeGzip(t, script), 8), WindowsProgram},
		{"a.tar", makeTar(t, testFile{"a.zip", script + "padding"})[:512+len(script)], WindowsProgram},
		{"a.zip.xz", cut(makeXZ(t, makeZip(t, testFile{"a.js", strings.Repeat("run()", 999)})), 50), Unreadable},
		{"a.zip", string(readTestdata(t, "test-documents.7z")[:100]) + script, WindowsProgram},
		{"a.gz", "\x1F\x8B\x08 no", Unreadable},
		{"a.lz4", "\x04\x22\x4D\x18\x01", Unreadable},
	} {
		if got := inspectReturned(c.name, c.content); !slices.Contains(got, c.want) {
			t.Errorf("%s: %v, want %s", c.name, got, c.want)
		}
	}
}

func TestAForgedTruncationHidesNoOtherArchive(t *testing.T) {
	sevenZip := makeSevenZip("\x00", "", "run()", testFile{"a.js", "run()"})
	rar := rarMagic + rarBlock(1, 0, rarSingleVolume, "") + rarFile("a.js", "run()", 0, 5) + rarEnd
	cut := sevenZip[:12] + u32(1<<30) + sevenZip[16:32] // its header is beyond the end of the file
	cab := makeCab(t, 0, testFile{"a.zip", makeZip(t, testFile{"a.js", "run()"}) + "padding"})
	for name, content := range map[string]string{
		"7z after 7z.7z":    cut + sevenZip,
		"RAR after 7z.rar":  cut + rar,
		"gzip before 7z.7z": makeGzip(t, exe+fakeJPEG(9000)) + cut,
		"CAB before 7z.zip": makeCab(t, 0, testFile{"a.js", "run()"}) + cut,
		"last block.cab":    cab[:len(cab)-1],
	} {
		if inspectReturned(name, content) == nil {
			t.Errorf("%s: no finding", name)
		}
	}
}

func TestATruncatedZstandardFileIsInspectedToItsLastByte(t *testing.T) {
	rawFrame := func(content string) string { // one uncompressed block
		return zstdMagic + "\x00\x38" + u32(len(content)<<3 | 1)[:3] + content
	}
	script := makeZip(t, testFile{"a.js", "run()"})
	small := makeZstd(t, script)
	archive := makeZstd(t, makeTar(t, testFile{"a.txt", strings.Repeat("text", 100_000)}, testFile{"a.js", fakeJPEG(300_000)}))
	for name, content := range map[string]string{
		"raw block.zip.zst": rawFrame(script + "padding")[:9+len(script)],
		"checksum.zip.zst":  small[:len(small)-2],
		"blocks.tzst":       archive[:len(archive)-1000],
	} {
		if got := inspectReturned(name, content); !slices.Equal(got, []Class{WindowsProgram}) {
			t.Errorf("%s: %v", name, got)
		}
	}
}

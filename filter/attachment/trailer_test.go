package attachment

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestTextOrPaddingAfterAnArchiveIsNotDamage(t *testing.T) {
	ar := fmt.Sprintf("%s%-48s%-10d`\n%s", arMagic, "setup.exe/", len(exe), exe)
	for name, content := range map[string]string{"setup.exe.gz": makeGzip(t, exe), "setup.exe.bz2": exeBzip2, "setup.exe.zst": makeZstd(t, exe), "lib.a": ar} {
		for _, trailer := range []string{"", "\n", "\r\n", strings.Repeat("\x00", 10240), "\r\n-- \r\nsent by a mail program\r\n"} {
			wantFindings(t, name, content+trailer, name+" › setup.exe"+programFinding)
		}
		if got := findingClasses(inspectBytes(name, []byte(content+makeZip(t, testFile{"a.js", "run()"})))); !slices.Contains(got, Unreadable) {
			t.Errorf("%s with a ZIP file appended: %v", name, got)
		}
	}
}

func TestAllMembersOfAGzipFileAreRead(t *testing.T) {
	archive := makeTar(t, testFile{"a.txt", "text"}, testFile{"setup.exe", exe})
	wantFindings(t, "a.tgz", makeGzip(t, archive[:700])+makeGzip(t, "")+makeGzip(t, archive[700:])+"\r\n", "a.tgz › a.tar › setup.exe"+programFinding)
}

func TestALineBreakAfterGzipIsNotADeclaredSize(t *testing.T) {
	ins, content := NewInspector(DefaultLimits()), makeGzip(t, fakeJPEG(20_000))+"\r\n"
	ins.Inspect(Attachment{Names: []string{"a.gz"}}, int64(len(content)), strings.NewReader(content))
	if ins.declared > 20_000 {
		t.Errorf("%d bytes count toward the limit", ins.declared)
	}
}

func TestTextThatStartsLikeAnArchiveIsClean(t *testing.T) {
	for _, text := range []string{"070701;Jansen;12,50\r\n", "ZOO tickets\r\n", "BZh9 is a signature\r\n"} {
		wantFindings(t, "list.csv", text)
	}
}

func TestEmptySevenZipArchiveIsClean(t *testing.T) {
	wantFindings(t, "empty.7z", wrapSevenZip("", ""))
}

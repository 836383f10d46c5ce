package attachment

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// expands is packed source of which each 6 bytes become 4096: a line's end, again and again.
func expands(chunks int) string {
	return asModule("Attribute VB_Name = \"M\"\n") + strings.Repeat("\x03\xB0\x02\n\xFC\x0F", chunks)
}

func TestSourceThatExpandsWithoutEndIsNeverClean(t *testing.T) {
	tier.NoRace(t)
	plain := streamsOf(t, read(t, "SampleDoc.doc"))
	expect(t, "a.doc", made{streams: with(plain, "Macros/", aProject(map[string]string{"M": expands(5000)}))}.bytes(),
		"a.doc cannot be inspected: its macro source code is larger than 16 MiB [unreadable-files]")

	many := plain
	for _, storage := range strings.Split("abcdefghijklmnopqrstuvwxyz", "") {
		many = with(many, storage+"/", aProject(map[string]string{"M": expands(500)}))
	}
	l := Begin(Limits{Depth: 10, Files: 100, Bytes: 20 << 20, Held: 64 << 20})
	content := made{streams: many}.bytes()
	l.Open(Attachment{Names: []string{"a.doc"}}, int64(len(content)), bytes.NewReader(content))
	if got := told(l.Findings()); len(got) != 1 || got[0] != "a.doc cannot be inspected: it unpacks to more than 20 MiB [unreadable-files]" {
		t.Errorf("found %q", got)
	}
}

// TestWhatTakesLongAsksForTheTime has files that are much work for their size. Time passes here each
// time that somebody asks for it.
func TestWhatTakesLongAsksForTheTime(t *testing.T) {
	begin := record(recordBegin, u16(0x600)+u16(5)+strings.Repeat("\x00", 12))
	for name, streams := range map[string]map[string]string{
		"long source":  with(nil, "Macros/", aProject(map[string]string{"M": asModule("Attribute\n" + strings.Repeat("x\n", 500_000))})),
		"many sheets":  {"Workbook": begin + strings.Repeat(record(recordSheet, u32(0)+"\x00\x01\x00\x00"), 300_000)},
		"many records": {"Workbook": begin + strings.Repeat(record(0x99, ""), 300_000)},
		"many objects": {"PowerPoint Document": strings.Repeat("\x10\x00\x11\x10"+u32(100)+u32(100)+"\x78\x9C\x01", 10_000)},
	} {
		t.Run(name, func(t *testing.T) {
			asked := time.Duration(0)
			limits := Usual()
			limits.Time, limits.Spent = 100, func() time.Duration { asked++; return asked }
			l := Begin(limits)
			content := made{streams: streams}.bytes()
			l.Open(Attachment{Names: []string{"a"}}, 0, bytes.NewReader(content)) // a large one may take longer
			if l.over == nil || len(l.found) == 0 || l.found[0].Class != Closed {
				t.Errorf("asked %d times and found %q", asked, told(l.found))
			}
		})
	}
}

// An archive of 36 MB with tables, which a message may have, takes longer than any small file may.
func TestALargeAttachmentMayTakeLongerThanASmallOne(t *testing.T) {
	content := zipped(t, packed{"a.txt", "hello"})
	for size, want := range map[int64]int{int64(len(content)): 1, 48 << 20: 0} {
		limits := Usual()
		limits.Spent = func() time.Duration { return 5 * time.Second }
		l := Begin(limits)
		l.Open(Attachment{Names: []string{"a.zip"}}, size, strings.NewReader(content))
		if got := foundIn(l.Findings()); len(got) != want {
			t.Errorf("of %d bytes is found %q", size, got)
		}
	}
}

func FuzzCompound(f *testing.F) {
	for _, name := range []string{"SimpleMacro.doc", "SimpleMacro.xls", "Word6.doc", "xor-encryption-abc.xls", "PasswordProtected.doc", "SimpleMacro.vsd", "ole2-embedding-2003.ppt"} {
		f.Add(read(f, name))
	}
	f.Add(made{streams: with(map[string]string{messageStream: "x"}, "", attached("0", "a.exe", aProgram))}.bytes())
	f.Add(made{streams: map[string]string{"Workbook": aWorkbook(0x600, macroSheet, macroBegin, record(recordFormula, "x"), autoOpen)}}.bytes())
	f.Add(made{streams: with(map[string]string{"\x01Ole10Native": packaged("a.exe", aProgram)}, "", aProject(map[string]string{"M": asModule("Attribute\nSub AutoOpen\nKill x")}))}.bytes())
	f.Add([]byte(aWorkbook(0x500, macroSheet, macroBegin, record(recordFormula, "x"))))
	f.Add(made{streams: aLockedPresentation(slidesPassword, string(made{streams: aProject(nil)}.bytes()))}.bytes())
	f.Add([]byte("ID;P\nO;E\nNN;NAuto_open\nC;EEXEC()"))
	f.Fuzz(func(t *testing.T, content []byte) {
		for _, open := range []func(*Look, *file) error{(*Look).compound, (*Look).oldSheet, (*Look).sylk} {
			l := Begin(Limits{Depth: 4, Files: 100, Bytes: 16 << 20, Held: 16 << 20})
			file := &file{names: []string{"a.doc"}, size: int64(len(content)), r: bytes.NewReader(content)}
			_ = open(l, file) // without the net for panics
			if l.held > file.held {
				t.Errorf("%d bytes are held for nobody", l.held-file.held)
			}
		}
	})
}

package attachment

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// vbaBomb returns compressed VBA source in which each 6-byte chunk expands to 4096 newlines.
func vbaBomb(chunks int) string {
	return compressVBA("Attribute VB_Name = \"M\"\n") + strings.Repeat("\x03\xB0\x02\n\xFC\x0F", chunks)
}

func TestSourceThatExpandsWithoutEndIsNeverClean(t *testing.T) {
	tier.NoRace(t)
	plain := readStreams(t, readTestdata(t, "SampleDoc.doc"))
	wantUnordered(t, "a.doc", cfbBuilder{streams: withStreams(plain, "Macros/", makeVBAProject(map[string]string{"M": vbaBomb(5000)}))}.bytes(),
		"a.doc cannot be inspected: its macro source code is larger than 16 MiB [unreadable-files]")

	many := plain
	for storage := range strings.SplitSeq("abcdefghijklmnopqrstuvwxyz", "") {
		many = withStreams(many, storage+"/", makeVBAProject(map[string]string{"M": vbaBomb(500)}))
	}
	ins := NewInspector(Limits{Depth: 10, Files: 100, Bytes: 20 << 20, Memory: 64 << 20})
	content := cfbBuilder{streams: many}.bytes()
	ins.Inspect(Attachment{Names: []string{"a.doc"}}, int64(len(content)), bytes.NewReader(content))
	if got := sortedFindings(ins.Findings()); len(got) != 1 || got[0] != "a.doc cannot be inspected: it unpacks to more than 20 MiB [unreadable-files]" {
		t.Errorf("found %q", got)
	}
}

// These files are expensive to parse for their size. The fake CPU clock advances each time it is read.
func TestSlowParsersCheckTimeLimit(t *testing.T) {
	bof := biffRecord(recordBOF, u16(0x600)+u16(5)+strings.Repeat("\x00", 12))
	for name, streams := range map[string]map[string]string{
		"long source":  withStreams(nil, "Macros/", makeVBAProject(map[string]string{"M": compressVBA("Attribute\n" + strings.Repeat("x\n", 500_000))})),
		"many sheets":  {"Workbook": bof + strings.Repeat(biffRecord(recordBoundSheet, u32(0)+"\x00\x01\x00\x00"), 300_000)},
		"many records": {"Workbook": bof + strings.Repeat(biffRecord(0x99, ""), 300_000)},
		"many objects": {"PowerPoint Document": strings.Repeat("\x10\x00\x11\x10"+u32(100)+u32(100)+"\x78\x9C\x01", 10_000)},
	} {
		t.Run(name, func(t *testing.T) {
			calls := time.Duration(0)
			limits := DefaultLimits()
			limits.Time, limits.CPUTime = 100, func() time.Duration { calls++; return calls }
			ins := NewInspector(limits)
			content := cfbBuilder{streams: streams}.bytes()
			ins.Inspect(Attachment{Names: []string{"a"}}, 0, bytes.NewReader(content)) // size 0 adds no ExtraTime
			if ins.limitErr == nil || len(ins.findings) == 0 || ins.findings[0].Class != Unreadable {
				t.Errorf("asked %d times and found %q", calls, sortedFindings(ins.findings))
			}
		})
	}
}

// A legitimate 36 MB archive of spreadsheets takes longer than the time limit for a small file.
func TestALargeAttachmentMayTakeLongerThanASmallOne(t *testing.T) {
	content := makeZip(t, testFile{"a.txt", "hello"})
	for size, want := range map[int64]int{int64(len(content)): 1, 48 << 20: 0} {
		limits := DefaultLimits()
		limits.CPUTime = func() time.Duration { return 5 * time.Second }
		ins := NewInspector(limits)
		ins.Inspect(Attachment{Names: []string{"a.zip"}}, size, strings.NewReader(content))
		if got := formatFindings(ins.Findings()); len(got) != want {
			t.Errorf("of %d bytes is found %q", size, got)
		}
	}
}

func FuzzCompound(f *testing.F) {
	for _, name := range []string{"SimpleMacro.doc", "SimpleMacro.xls", "Word6.doc", "xor-encryption-abc.xls", "PasswordProtected.doc", "SimpleMacro.vsd", "ole2-embedding-2003.ppt"} {
		f.Add(readTestdata(f, name))
	}
	f.Add(cfbBuilder{streams: withStreams(map[string]string{msgPropertiesStream: "x"}, "", msgAttachment("0", "a.exe", peStub))}.bytes())
	f.Add(cfbBuilder{streams: map[string]string{"Workbook": makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, biffRecord(recordFormula, "x"), autoOpenRecord)}}.bytes())
	f.Add(cfbBuilder{streams: withStreams(map[string]string{"\x01Ole10Native": makeOle10Native("a.exe", peStub)}, "", makeVBAProject(map[string]string{"M": compressVBA("Attribute\nSub AutoOpen\nKill x")}))}.bytes())
	f.Add([]byte(makeWorkbook(0x500, sheetTypeMacro, bofTypeMacro, biffRecord(recordFormula, "x"))))
	f.Add(cfbBuilder{streams: makeEncryptedPPT(pptDefaultPassword, string(cfbBuilder{streams: makeVBAProject(nil)}.bytes()))}.bytes())
	f.Add([]byte("ID;P\nO;E\nNN;NAuto_open\nC;EEXEC()"))
	f.Fuzz(func(t *testing.T, content []byte) {
		for _, inspect := range []func(*Inspector, *file) error{(*Inspector).inspectOLE, (*Inspector).inspectBIFF, (*Inspector).inspectSYLK} {
			ins := NewInspector(Limits{Depth: 4, Files: 100, Bytes: 16 << 20, Memory: 16 << 20})
			file := &file{names: []string{"a.doc"}, size: int64(len(content)), r: bytes.NewReader(content)}
			_ = inspect(ins, file) // bypasses inspectWithRecover, so panics fail the test
			if ins.buffered > file.buffered {
				t.Errorf("%d buffered bytes leaked", ins.buffered-file.buffered)
			}
		}
	})
}

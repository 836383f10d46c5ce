package attachment

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

// sortedFindings formats each finding as its path, description and class, and sorts the result.
func sortedFindings(findings []Finding) (out []string) {
	for _, f := range findings {
		out = append(out, strings.Join(f.Path, " > ")+" "+f.Description+" ["+string(f.Class)+"]")
	}
	slices.Sort(out)
	return out
}

func wantUnordered(t *testing.T, name string, content []byte, want ...string) {
	t.Helper()
	slices.Sort(want)
	if got := sortedFindings(inspectBytes(name, content)); !slices.Equal(got, want) {
		t.Errorf("found\n%s\nnot\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// withStreams returns a copy of streams with the extra streams added under the path prefix storage.
func withStreams(streams map[string]string, storage string, extra map[string]string) map[string]string {
	out := maps.Clone(streams)
	if out == nil {
		out = map[string]string{}
	}
	for path, content := range extra {
		out[storage+path] = content
	}
	return out
}

func u16(n int) string { return string(binary.LittleEndian.AppendUint16(nil, uint16(n))) }
func u32(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

func utf16String(s string) (out string) {
	for _, u := range utf16.Encode([]rune(s)) {
		out += u16(int(u))
	}
	return out
}

// peStub is just enough of a Windows executable to be detected.
var peStub = "MZ" + strings.Repeat("\x00", 58) + u32(64) + "PE\x00\x00" + strings.Repeat("\x00", 200)

// makeOle10Native returns the stream in which the Windows Object Packager embeds a file.
func makeOle10Native(name, content string) string {
	body := u16(2) + name + "\x00C:\\from\\" + name + "\x00" + u32(0x30000) + u32(len(name)+9) + "C:\\temp\\" + name + "\x00" + u32(len(content)) + content
	return u32(len(body)) + body
}

func TestAProgramInADocumentIsFound(t *testing.T) {
	plain := readStreams(t, readTestdata(t, "SampleDoc.doc"))
	for _, storage := range []string{"ObjectPool/_1234/", "MBD0012/"} {
		wantUnordered(t, "order.doc", cfbBuilder{streams: withStreams(plain, storage, map[string]string{"\x01Ole10Native": makeOle10Native("setup.exe", peStub)})}.bytes(),
			"order.doc > setup.exe is a Windows program inside a document [programs-in-documents]")
	}
	wantUnordered(t, "order.doc", cfbBuilder{streams: withStreams(plain, "ObjectPool/_1/", map[string]string{"\x01Ole10Native": makeOle10Native("notes.txt", "nothing but text")})}.bytes())
	wantUnordered(t, "order.doc", cfbBuilder{streams: withStreams(plain, "ObjectPool/_1/", map[string]string{"\x01Ole10Native": u32(len(peStub)) + peStub})}.bytes(),
		"order.doc > an unnamed file is a Windows program inside a document [programs-in-documents]")
}

func TestEmbeddedDocumentIsInspected(t *testing.T) {
	plain, sheet := readStreams(t, readTestdata(t, "SampleDoc.doc")), readStreams(t, readTestdata(t, "SimpleMacro.xls"))
	wantUnordered(t, "letter.doc", cfbBuilder{streams: withStreams(plain, "ObjectPool/_1234/", sheet)}.bytes(),
		"letter.doc > an embedded Excel workbook has macros in 1 module [old-macros]")
	wantUnordered(t, "letter.doc", cfbBuilder{streams: withStreams(plain, "ObjectPool/_1234/", map[string]string{"Package": string(readTestdata(t, "PasswordProtected.doc"))})}.bytes(),
		"letter.doc > an unnamed file is encrypted [encrypted-files]")
}

func TestAnInstallerIsAProgram(t *testing.T) {
	installer := cfbBuilder{
		classIDs: map[string]string{"": "\x84\x10\x0C\x00\x00\x00\x00\x00\xC0\x00\x00\x00\x00\x00\x00\x46"},
		streams:  map[string]string{"Tables": "x"},
	}.bytes()
	wantUnordered(t, "invoice.doc", installer, "invoice.doc is a Windows installer with a misleading name [windows-renamed]")
	wantUnordered(t, "letter.doc", cfbBuilder{streams: withStreams(readStreams(t, readTestdata(t, "SampleDoc.doc")), "ObjectPool/_1/", map[string]string{"\x01Ole10Native": makeOle10Native("x.dat", string(installer))})}.bytes(),
		"letter.doc > x.dat is a Windows installer inside a document [programs-in-documents]")

	findings := inspectBytes("setup.msi", installer)
	if len(findingClasses(findings)) != 1 || findings[0].Class != WindowsProgram {
		t.Errorf("found %v", sortedFindings(findings))
	}
	for _, f := range findings {
		if f.Description != findings[0].Description {
			t.Errorf("the name and the content say different things: %v", sortedFindings(findings)) // the user sees both
		}
	}
}

// msgAttachment returns the streams of an attachment in an Outlook message.
func msgAttachment(number, name, content string) map[string]string {
	storage := "__attach_version1.0_#0000000" + number + "/"
	return map[string]string{storage + "__properties_version1.0": strings.Repeat("\x00", 8), storage + "__substg1.0_3704001F": utf16String("SHORT~1.BIN"),
		storage + "__substg1.0_3707001F": utf16String(name), storage + "__substg1.0_37010102": content}
}

func TestOutlookAttachmentsAreInspected(t *testing.T) {
	message := map[string]string{msgPropertiesStream: strings.Repeat("\x00", 32), "__substg1.0_0037001F": utf16String("Hello")}
	inner := withStreams(withStreams(message, "", msgAttachment("0", "setup.exe", peStub)), "", msgAttachment("1", "table.xls", string(readTestdata(t, "SimpleMacro.xls"))))
	wantUnordered(t, "fw.msg", cfbBuilder{streams: inner}.bytes(),
		"fw.msg > setup.exe is a Windows program [windows-programs]",
		"fw.msg > table.xls has macros in 1 module [old-macros]")
	wantUnordered(t, "fw.msg", cfbBuilder{streams: withStreams(withStreams(message, "__attach_version1.0_#00000000/", map[string]string{"__substg1.0_3001001F": utf16String("Read this")}),
		"__attach_version1.0_#00000000/"+msgAttachStorage+"/", inner)}.bytes(),
		"fw.msg > Read this > setup.exe is a Windows program [windows-programs]",
		"fw.msg > Read this > table.xls has macros in 1 module [old-macros]")
}

func TestRecipientsAreNoFiles(t *testing.T) {
	message := map[string]string{msgPropertiesStream: "x"}
	for i := range 200 {
		message[fmt.Sprintf("__recip_version1.0_#%08X/%s", i, msgPropertiesStream)] = "x"
	}
	limits := DefaultLimits()
	limits.Files = 100
	ins := NewInspector(limits)
	ins.Inspect(Attachment{Names: []string{"to all.msg"}}, 0, bytes.NewReader(cfbBuilder{streams: message}.bytes()))
	if len(ins.Findings()) > 0 {
		t.Errorf("found %q", sortedFindings(ins.Findings()))
	}
}

func TestMacrosOfWord6AreFound(t *testing.T) {
	streams := readStreams(t, readTestdata(t, "Word6.doc"))
	main := []byte(streams["WordDocument"])
	for _, c := range []struct {
		commands string
		want     []string
	}{
		{"\xFF\x40", nil},
		{"\xFF\x01" + u16(0) + "\x40", nil},
		{"\xFF\x01" + u16(2) + strings.Repeat("\x55", 48) + "\x40", []string{"old.doc has macros in 2 modules [old-macros]",
			"old.doc has macros that may run automatically: a Word 6 or 95 macro cannot be read [auto-macros]"}},
	} {
		changed := append(slices.Clone(main), c.commands...)
		binary.LittleEndian.PutUint32(changed[word6CommandsOffset:], uint32(len(main)))
		binary.LittleEndian.PutUint32(changed[word6CommandsOffset+4:], uint32(len(c.commands)))
		wantUnordered(t, "old.doc", cfbBuilder{streams: withStreams(streams, "", map[string]string{"WordDocument": string(changed)})}.bytes(), c.want...)
	}
}

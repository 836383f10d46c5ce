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

// told are findings as a customer reads them, in order.
func told(found []Finding) (out []string) {
	for _, f := range found {
		out = append(out, strings.Join(f.Path, " > ")+" "+f.What+" ["+string(f.Class)+"]")
	}
	slices.Sort(out)
	return out
}

func expect(t *testing.T, name string, content []byte, want ...string) {
	t.Helper()
	slices.Sort(want)
	if got := told(lookAt(name, content)); !slices.Equal(got, want) {
		t.Errorf("found\n%s\nnot\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// with are streams in a storage beside others.
func with(streams map[string]string, storage string, more map[string]string) map[string]string {
	out := maps.Clone(streams)
	if out == nil {
		out = map[string]string{}
	}
	for path, content := range more {
		out[storage+path] = content
	}
	return out
}

func u16(n int) string { return string(binary.LittleEndian.AppendUint16(nil, uint16(n))) }
func u32(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

func wide(s string) (out string) {
	for _, u := range utf16.Encode([]rune(s)) {
		out += u16(int(u))
	}
	return out
}

// aProgram is one for Windows, as far as anybody looks.
var aProgram = "MZ" + strings.Repeat("\x00", 58) + u32(64) + "PE\x00\x00" + strings.Repeat("\x00", 200)

// packaged is a file as Windows' packager puts it into a document.
func packaged(name, content string) string {
	body := u16(2) + name + "\x00C:\\from\\" + name + "\x00" + u32(0x30000) + u32(len(name)+9) + "C:\\temp\\" + name + "\x00" + u32(len(content)) + content
	return u32(len(body)) + body
}

func TestAProgramInADocumentIsFound(t *testing.T) {
	plain := streamsOf(t, read(t, "SampleDoc.doc"))
	for _, storage := range []string{"ObjectPool/_1234/", "MBD0012/"} {
		expect(t, "order.doc", made{streams: with(plain, storage, map[string]string{"\x01Ole10Native": packaged("setup.exe", aProgram)})}.bytes(),
			"order.doc > setup.exe is a Windows program inside a document [programs-in-documents]")
	}
	expect(t, "order.doc", made{streams: with(plain, "ObjectPool/_1/", map[string]string{"\x01Ole10Native": packaged("notes.txt", "nothing but text")})}.bytes())
	expect(t, "order.doc", made{streams: with(plain, "ObjectPool/_1/", map[string]string{"\x01Ole10Native": u32(len(aProgram)) + aProgram})}.bytes(),
		"order.doc > an unnamed file is a Windows program inside a document [programs-in-documents]")
}

func TestADocumentInADocumentIsLookedInto(t *testing.T) {
	plain, sheet := streamsOf(t, read(t, "SampleDoc.doc")), streamsOf(t, read(t, "SimpleMacro.xls"))
	expect(t, "letter.doc", made{streams: with(plain, "ObjectPool/_1234/", sheet)}.bytes(),
		"letter.doc > an embedded Excel workbook has macros in 1 module [old-macros]")
	expect(t, "letter.doc", made{streams: with(plain, "ObjectPool/_1234/", map[string]string{"Package": string(read(t, "PasswordProtected.doc"))})}.bytes(),
		"letter.doc > an unnamed file is encrypted [encrypted-files]")
}

func TestAnInstallerIsAProgram(t *testing.T) {
	installer := made{
		ids:     map[string]string{"": "\x84\x10\x0C\x00\x00\x00\x00\x00\xC0\x00\x00\x00\x00\x00\x00\x46"},
		streams: map[string]string{"Tables": "x"},
	}.bytes()
	expect(t, "invoice.doc", installer, "invoice.doc is a Windows installer with a misleading name [windows-renamed]")
	expect(t, "letter.doc", made{streams: with(streamsOf(t, read(t, "SampleDoc.doc")), "ObjectPool/_1/", map[string]string{"\x01Ole10Native": packaged("x.dat", string(installer))})}.bytes(),
		"letter.doc > x.dat is a Windows installer inside a document [programs-in-documents]")

	found := lookAt("setup.msi", installer)
	if len(classes(found)) != 1 || found[0].Class != WindowsProgram {
		t.Errorf("found %v", told(found))
	}
	for _, f := range found {
		if f.What != found[0].What {
			t.Errorf("the name and the content say different things: %v", told(found)) // whoever reads it sees both
		}
	}
}

// attached is a file in a message of Outlook.
func attached(number, name, content string) map[string]string {
	in := "__attach_version1.0_#0000000" + number + "/"
	return map[string]string{in + "__properties_version1.0": strings.Repeat("\x00", 8), in + "__substg1.0_3704001F": wide("SHORT~1.BIN"),
		in + "__substg1.0_3707001F": wide(name), in + "__substg1.0_37010102": content}
}

func TestFilesInOutlooksMessagesAreLookedAt(t *testing.T) {
	message := map[string]string{messageStream: strings.Repeat("\x00", 32), "__substg1.0_0037001F": wide("Hello")}
	inner := with(with(message, "", attached("0", "setup.exe", aProgram)), "", attached("1", "table.xls", string(read(t, "SimpleMacro.xls"))))
	expect(t, "fw.msg", made{streams: inner}.bytes(),
		"fw.msg > setup.exe is a Windows program [windows-programs]",
		"fw.msg > table.xls has macros in 1 module [old-macros]")
	expect(t, "fw.msg", made{streams: with(with(message, "__attach_version1.0_#00000000/", map[string]string{"__substg1.0_3001001F": wide("Read this")}),
		"__attach_version1.0_#00000000/"+attachedStorage+"/", inner)}.bytes(),
		"fw.msg > Read this > setup.exe is a Windows program [windows-programs]",
		"fw.msg > Read this > table.xls has macros in 1 module [old-macros]")
}

func TestRecipientsAreNoFiles(t *testing.T) {
	message := map[string]string{messageStream: "x"}
	for i := range 200 {
		message[fmt.Sprintf("__recip_version1.0_#%08X/%s", i, messageStream)] = "x"
	}
	limits := Usual()
	limits.Files = 100
	l := Begin(limits)
	l.Open(Attachment{Names: []string{"to all.msg"}}, 0, bytes.NewReader(made{streams: message}.bytes()))
	if len(l.Findings()) > 0 {
		t.Errorf("found %q", told(l.Findings()))
	}
}

func TestMacrosOfWord6AreFound(t *testing.T) {
	streams := streamsOf(t, read(t, "Word6.doc"))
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
		binary.LittleEndian.PutUint32(changed[oldCommands:], uint32(len(main)))
		binary.LittleEndian.PutUint32(changed[oldCommands+4:], uint32(len(c.commands)))
		expect(t, "old.doc", made{streams: with(streams, "", map[string]string{"WordDocument": string(changed)})}.bytes(), c.want...)
	}
}

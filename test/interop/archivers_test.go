package interop

import (
	"bytes"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/filter/attachment"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// archivers lists commands that pack the test directory into the named archive, with the Debian package they need
// and the expected finding: the disguised executable, encryption, or a rare compression method that is not
// supported.
var archivers = []struct {
	pkg, name, command string
	want               attachment.Class
}{
	{"7zip", "usual.7z", "7zz a -bd usual.7z letters", attachment.WindowsRenamed},
	{"7zip", "lzma.7z", "7zz a -bd -m0=LZMA lzma.7z letters", attachment.WindowsRenamed},
	{"7zip", "ppmd.7z", "7zz a -bd -m0=PPMd ppmd.7z letters", attachment.WindowsRenamed},
	{"7zip", "bzip2.7z", "7zz a -bd -m0=BZip2 bzip2.7z letters", attachment.WindowsRenamed},
	{"7zip", "deflate.7z", "7zz a -bd -m0=Deflate deflate.7z letters", attachment.WindowsRenamed},
	{"7zip", "stored.7z", "7zz a -bd -m0=Copy stored.7z letters", attachment.WindowsRenamed},
	{"7zip", "each.7z", "7zz a -bd -ms=off each.7z letters", attachment.WindowsRenamed},
	{"7zip", "usual.zip", "7zz a -bd -tzip usual.zip letters", attachment.WindowsRenamed},
	{"7zip", "deflate64.zip", "7zz a -bd -tzip -mm=Deflate64 deflate64.zip letters", attachment.Unreadable},
	{"7zip", "bzip2.zip", "7zz a -bd -tzip -mm=BZip2 bzip2.zip letters", attachment.WindowsRenamed},
	{"7zip", "lzma.zip", "7zz a -bd -tzip -mm=LZMA lzma.zip letters", attachment.WindowsRenamed},
	{"7zip", "ppmd.zip", "7zz a -bd -tzip -mm=PPMd ppmd.zip letters", attachment.Unreadable},
	{"zip", "zip.zip", "zip -qr zip.zip letters", attachment.WindowsRenamed},
	{"zip", "piped.zip", "zip -qr - letters >piped.zip", attachment.WindowsRenamed}, // the sizes follow the file data
	{"zip", "joined.exe.zip", "zip -qr inner.zip letters && cat letters/readme.txt inner.zip >joined.exe.zip && zip -qA joined.exe.zip", attachment.WindowsRenamed},
	{"tar", "plain.tar", "tar -cf plain.tar letters", attachment.WindowsRenamed},
	{"tar", "old.tar", "tar --format=v7 -cf old.tar letters", attachment.WindowsRenamed},
	{"tar", "pax.tar", "tar --format=pax -cf pax.tar letters", attachment.WindowsRenamed},
	{"tar", "gzip.tar.gz", "tar -czf gzip.tar.gz letters", attachment.WindowsRenamed},
	{"bzip2", "bzip2.tbz2", "tar -cjf bzip2.tbz2 letters", attachment.WindowsRenamed},
	{"xz-utils", "xz.tar.xz", "tar -cJf xz.tar.xz letters", attachment.WindowsRenamed},
	{"xz-utils", "holiday.jpg.xz", "xz -c letters/holiday.jpg >holiday.jpg.xz", attachment.WindowsRenamed},
	{"genisoimage", "joliet.iso", "genisoimage -quiet -J -R -o joliet.iso letters", attachment.WindowsRenamed},
	{"genisoimage", "plain.iso", "genisoimage -quiet -o plain.iso letters", attachment.WindowsRenamed},
	{"gcab", "packed.cab", "gcab -cz packed.cab letters/readme.txt letters/holiday.jpg", attachment.WindowsRenamed},
	{"gcab", "stored.cab", "gcab -c stored.cab letters/readme.txt letters/holiday.jpg", attachment.WindowsRenamed},
	{"7zip", "locked-content.7z", "7zz a -bd -psecret locked-content.7z letters", attachment.Encrypted},
	{"7zip", "locked-names.7z", "7zz a -bd -psecret -mhe=on locked-names.7z letters", attachment.Encrypted},
	{"7zip", "locked-aes.zip", "7zz a -bd -tzip -psecret -mem=AES256 locked-aes.zip letters", attachment.Encrypted},
	{"7zip", "locked-old.zip", "7zz a -bd -tzip -psecret -mem=ZipCrypto locked-old.zip letters", attachment.Encrypted},
	{"zip", "locked-zip.zip", "zip -qr -P secret locked-zip.zip letters", attachment.Encrypted},
}

// An executable disguised as a picture is detected in every common archive format. An archive that cannot be
// inspected is never reported as clean.
func TestAProgramIsFoundInWhatArchiversMake(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "letters"), 0o755); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, "letters/readme.txt"), strings.Repeat("All work and no play makes Jack a dull boy.\n", 2000))
	writeFile(t, filepath.Join(dir, "letters/holiday.jpg"), windowsProgram())
	for _, a := range archivers {
		t.Run(a.name, func(t *testing.T) {
			program, _, _ := strings.Cut(a.command, " ")
			harness.Need(t, program, a.pkg)
			cmd := exec.CommandContext(t.Context(), "sh", "-ec", a.command)
			cmd.Dir = dir
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", a.command, err, out)
			}
			content, err := os.ReadFile(filepath.Join(dir, a.name))
			if err != nil {
				t.Fatal(err)
			}
			findings := inspectAttachment(a.name, content)
			if !slices.Equal(classesOf(findings), []attachment.Class{a.want}) || findings[0].Path[0] != a.name {
				t.Fatalf("found %+v, and not %s", findings, a.want)
			}
			last := strings.ToLower(findings[0].Path[len(findings[0].Path)-1])
			if a.want == attachment.WindowsRenamed && !strings.HasPrefix(last[strings.LastIndexAny(last, `/\`)+1:], "holiday.jpg") { // genisoimage appends a version number
				t.Errorf("the program is called %q", last)
			}
		})
	}
}

// windowsProgram returns data that archivers treat as a Windows executable. It has a PE header and x86 code with
// call instructions, to which some archivers apply a special compression filter.
func windowsProgram() string {
	head := make([]byte, 1024)
	copy(head, "MZ\x90\x00")
	binary.LittleEndian.PutUint32(head[0x3C:], 0x80)
	copy(head[0x80:], "PE\x00\x00\x4C\x01")
	code := bytes.Buffer{}
	for i := range uint32(20_000) {
		code.WriteString("\x55\x8B\xEC\xE8")
		binary.Write(&code, binary.LittleEndian, 4096-i)
		code.WriteString("\x0F\x84")
		binary.Write(&code, binary.LittleEndian, i*7)
	}
	return string(head) + code.String()
}

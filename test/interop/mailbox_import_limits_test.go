package interop

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/ulikunitz/xz"

	"bsmtpd/spool/folders"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// hugeXZDictionary returns a small xz file whose block declares a dictionary of 3 GiB.
func hugeXZDictionary(t *testing.T) string {
	var buf bytes.Buffer
	w, err := xz.NewWriter(&buf)
	requireNoError(t, err)
	io.WriteString(w, testMessage("xz"))
	requireNoError(t, w.Close())
	header := buf.Bytes()[xz.HeaderLen:]
	header[4] = 39
	binary.LittleEndian.PutUint32(header[8:], crc32.ChecksumIEEE(header[:8]))
	return buf.String()
}

// Guarantee B29.
func TestMailboxImportLimitsHoldInMemory(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	s.CLI("account", "add", "anna", "--quota", "1MiB")
	expect := func(args []string, texts ...string) {
		t.Helper()
		argv := append([]string{harness.Program(t), "mailbox", "import", "anna", "--data", s.Data}, args...)
		expectOutput(t, harness.RunCapped(t, nil, argv...), 1, texts...)
	}
	const fromLine, pastCap = "From a Thu Nov 29 22:33:52 2001\n", harness.MemoryCap + 1<<20

	var member bytes.Buffer
	w := gzip.NewWriter(&member)
	w.Write(bytes.Repeat([]byte("x"), 1<<20))
	requireNoError(t, w.Close())
	dir := writeMaildir(t, "anna", 77, 1)
	writeFile(t, dir+"/cur/gzip", strings.Repeat(member.String(), 2048))
	writeFile(t, dir+"/cur/xz", hugeXZDictionary(t))
	writeFile(t, dir+"/cur/zstd", "\x28\xb5\x2f\xfd\x00\x98\x09\x00\x00x") // a window of 512 MiB
	for _, name := range []string{"cur/plain", "dovecot-keywords", "subscriptions"} {
		requireNoError(t, os.Truncate(writeFile(t, dir+"/"+name, ""), pastCap))
	}
	requireNoError(t, os.Truncate(dir+"/dovecot-uidlist", pastCap))
	expect([]string{"--maildir", dir, "--dry-run"}, "would import 1 message", "gzip: the message exceeds", "plain: the message exceeds",
		"xz data: it needs more than 128", "zstd data: it needs more than 128",
		"dovecot-uidlist:3: the line exceeds", "dovecot-keywords:1: the line exceeds", "subscriptions:1: the line exceeds")

	expect([]string{"--mbox", harness.SparseFile(t, "inbox", fromLine+"X-Keywords: ", pastCap)}, "message 1: the message exceeds")
	expect([]string{"--mbox", writeFile(t, t.TempDir()+"/inbox", strings.Repeat("From \nA:\n\n", 1_000_001))}, "limit of 1000000 messages")
	expect([]string{"--merge", "--dry-run", "--mbox", harness.SparseFile(t, "inbox", fromLine+"Subject: ", folders.MaxImportBytes)}, "the quota of account anna is too small")

	dir = t.TempDir()
	for i := range folders.MaxFolders {
		writeFile(t, fmt.Sprint(dir, "/", i), "")
	}
	expect([]string{"--merge", "--dry-run", "--mbox", dir}, "folders, and the limit is 2000")
}

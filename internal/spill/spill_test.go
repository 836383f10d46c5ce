package spill

import (
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"testing"

	"bsmtpd/host"
)

func TestLargeContentIsEncryptedInAnUnlinkedFile(t *testing.T) {
	line := []byte("anna:{PLAIN}secret\n")
	content := bytes.Repeat(line, MemoryBytes/len(line)+1000)
	b := &Buffer{Host: host.System(), Dir: t.TempDir()}
	defer b.Close()
	for chunk := range slices.Chunk(content, 5000) {
		if _, err := b.Write(chunk); err != nil {
			t.Fatal(err)
		}
	}
	for pass := range 2 {
		if got, err := io.ReadAll(b.Open()); err != nil || !bytes.Equal(got, content) {
			t.Errorf("pass %d: read %d of %d bytes, or other ones: %v", pass, len(got), len(content), err)
		}
	}
	stored, err := io.ReadAll(io.NewSectionReader(b.file, 0, b.fileSize))
	if err != nil || len(stored) != len(content)-MemoryBytes || bytes.Contains(stored, []byte("secret")) {
		t.Errorf("the file has %d bytes and starts with %.40q: %v", len(stored), stored, err)
	}
	if names, err := os.ReadDir(b.Dir); err != nil || len(names) > 0 {
		t.Errorf("the directory contains %v: %v", names, err)
	}
}

func TestOnlyLargeContentNeedsDiskSpace(t *testing.T) {
	full := errors.New("full")
	b := &Buffer{CheckSpace: func() error { return full }}
	if _, err := b.Write(make([]byte, MemoryBytes)); err != nil {
		t.Fatal(err)
	}
	_, err := b.Write([]byte("x"))
	if diskErr := new(Error); !errors.As(err, &diskErr) || diskErr.Err != full {
		t.Errorf("got %v, want the error of CheckSpace", err)
	}
}

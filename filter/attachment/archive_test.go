package attachment

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"slices"
	"strings"
	"testing"
)

// This file has helpers for all archive tests.

// exe is the header of a Windows executable followed by filler.
var exe = "MZ" + strings.Repeat("\x00", 0x3A) + "\x40\x00\x00\x00PE\x00\x00" + strings.Repeat("\x01code", 100)

// fakeJPEG returns size bytes of incompressible data with a JPEG signature.
func fakeJPEG(size int) string {
	out := []byte("\xFF\xD8\xFF\xE0\x00\x10JFIF")
	for x := uint32(1); len(out) < size; {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		out = append(out, byte(x>>24))
	}
	return string(out)
}

// testFile is a file to put into a test archive.
type testFile struct{ name, content string }

func makeZip(t testing.TB, files ...testFile) string {
	t.Helper()
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range files {
		fw, err := w.Create(f.name)
		if err == nil {
			_, err = io.WriteString(fw, f.content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func makeTar(t testing.TB, files ...testFile) string {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range files {
		err := w.WriteHeader(&tar.Header{Name: f.name, Size: int64(len(f.content)), Mode: 0o644})
		if err == nil {
			_, err = io.WriteString(w, f.content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func makeGzip(t testing.TB, content string) string {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if _, err := io.WriteString(w, content); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// formatFindings formats each finding as its path, description and class.
func formatFindings(findings []Finding) (out []string) {
	for _, f := range findings {
		out = append(out, strings.Join(f.Path, " › ")+" "+f.Description+" ["+string(f.Class)+"]")
	}
	return out
}

// wantFindings inspects an attachment and compares the formatted findings with want.
func wantFindings(t *testing.T, name, content string, want ...string) {
	t.Helper()
	if got := formatFindings(inspectBytes(name, []byte(content))); !slices.Equal(got, want) {
		t.Errorf("%s:\n got %q\nwant %q", name, got, want)
	}
}

// bomb is an attachment that would exhaust the memory or time of an inspector without limits.
type bomb struct {
	name    string
	maxKiB  int64 // limit on the memory that its inspection allocates
	content string
	want    string // part of the expected finding
}

// wantStopped checks that the bomb is reported as Unreadable without exceeding the limits. It uses a low size limit,
// so that bombs are quick to build.
func (b bomb) wantStopped(t *testing.T) {
	t.Helper()
	limits := DefaultLimits()
	limits.Bytes = 8 << 20
	ins := NewInspector(limits)
	ins.Inspect(Attachment{Names: []string{b.name}}, int64(len(b.content)), strings.NewReader(b.content))
	findings := formatFindings(ins.Findings())
	if !slices.ContainsFunc(findings, func(s string) bool { return strings.Contains(s, b.want) && strings.HasSuffix(s, "[unreadable-files]") }) {
		t.Errorf("%s: want finding %q, got %q", b.name, b.want, findings)
	}
	if ins.bytes > limits.Bytes+1<<20 {
		t.Errorf("%s: %d bytes were unpacked", b.name, ins.bytes)
	}
}

const sizeLimitText = "it unpacks to more than 8 MiB"

// inspectFuzzInput runs a parser on fuzz input with small limits. Any result is acceptable, but the parser must not
// panic or overrun the limits.
func inspectFuzzInput(t *testing.T, name string, data []byte, inspect func(*Inspector, *file) error) {
	limits := Limits{Depth: 2, Files: 100, Bytes: 4 << 20, Memory: 8 << 20}
	ins := NewInspector(limits)
	_ = inspect(ins, &file{names: []string{name}, r: bytes.NewReader(data), size: int64(len(data)), head: data[:min(len(data), headSize)]})
	if ins.bytes > 2*limits.Bytes {
		t.Errorf("%d bytes were unpacked", ins.bytes)
	}
}

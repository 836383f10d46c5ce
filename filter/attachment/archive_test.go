package attachment

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// These help all tests of archives.

// exe is the beginning of a Windows program, and some more.
var exe = "MZ" + strings.Repeat("\x00", 0x3A) + "\x40\x00\x00\x00PE\x00\x00" + strings.Repeat("\x01code", 100)

// photo begins like one, and does not get shorter when it is packed.
func photo(size int) string {
	out := []byte("\xFF\xD8\xFF\xE0\x00\x10JFIF")
	for x := uint32(1); len(out) < size; {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		out = append(out, byte(x>>24))
	}
	return string(out)
}

// packed is a file that is put into an archive.
type packed struct{ name, content string }

func zipped(t testing.TB, files ...packed) string {
	t.Helper()
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range files {
		add, err := w.Create(f.name)
		if err == nil {
			_, err = io.WriteString(add, f.content)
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

func tarred(t testing.TB, files ...packed) string {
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

func gzipped(t testing.TB, content string) string {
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

// foundIn are findings as people read them.
func foundIn(found []Finding) (out []string) {
	for _, f := range found {
		out = append(out, strings.Join(f.Path, " › ")+" "+f.What+" ["+string(f.Class)+"]")
	}
	return out
}

// finds looks at an attachment and compares all that is found with want.
func finds(t *testing.T, name, content string, want ...string) {
	t.Helper()
	if got := foundIn(lookAt(name, []byte(content))); !slices.Equal(got, want) {
		t.Errorf("%s:\n got %q\nwant %q", name, got, want)
	}
}

// bursts looks at a bomb with limits that are small, so that making one is quick: it is Closed, and
// costs no more than these allow.
func bursts(t *testing.T, name, content, want string) {
	t.Helper()
	limits := Usual()
	limits.Bytes = 8 << 20
	l := Begin(limits)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	l.Open(Attachment{Names: []string{name}}, int64(len(content)), strings.NewReader(content))
	runtime.ReadMemStats(&after)
	found := foundIn(l.Findings())
	if !slices.ContainsFunc(found, func(s string) bool { return strings.Contains(s, want) && strings.HasSuffix(s, "[unreadable-files]") }) {
		t.Errorf("%s: nobody says %q, but %q", name, want, found)
	}
	if l.bytes > limits.Bytes+1<<20 {
		t.Errorf("%s: %d bytes were unpacked", name, l.bytes)
	}
	const each = 100 << 10 // for every file, which is soon free again
	if memory := int64(after.TotalAlloc - before.TotalAlloc); memory > 64<<20+2*int64(len(content))+each*int64(l.files) {
		t.Errorf("%s: it took %d bytes of memory for %d files", name, memory, l.files)
	}
}

const burst = "it unpacks to more than 8 MiB"

// opensAnything opens what a fuzzer has made up, with small limits. It may say anything, but neither
// panic nor take more than they allow.
func opensAnything(t *testing.T, name string, data []byte, open func(*Look, *file) error) {
	limits := Limits{Depth: 2, Files: 100, Bytes: 4 << 20, Held: 8 << 20}
	l := Begin(limits)
	_ = open(l, &file{names: []string{name}, r: bytes.NewReader(data), size: int64(len(data)), head: data[:min(len(data), headSize)]})
	if l.bytes > 2*limits.Bytes {
		t.Errorf("%d bytes were unpacked", l.bytes)
	}
}

package attachment

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"bsmtpd/test/measure"
)

// makeZstd compresses content as a stream, so that the frame declares a window and no size.
func makeZstd(t testing.TB, content string) string {
	t.Helper()
	var out bytes.Buffer
	w, err := zstd.NewWriter(&out, zstd.WithWindowSize(1<<17), zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, content)
	_ = w.Flush()
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// withLargeWindow changes the window that a frame declares to 2 GiB.
func withLargeWindow(frame string) string { return frame[:5] + "\xA8" + frame[6:] }

// zstdZeros returns a frame of the given number of 128 KiB blocks of zeros. header follows the magic number.
func zstdZeros(header string, blocks int) string {
	return zstdMagic + header + strings.Repeat("\x02\x00\x10\x00", blocks-1) + "\x03\x00\x10\x00"
}

func TestZstandardFilesAreOpened(t *testing.T) {
	const skippable = "\x50\x2A\x4D\x18\x04\x00\x00\x00size"
	archive := makeTar(t, testFile{"a.jpg", fakeJPEG(300_000)}, testFile{"setup.exe", exe})
	wantFindings(t, "a.jpg.zst", makeZstd(t, fakeJPEG(300_000)))
	wantFindings(t, "empty.zst", makeZstd(t, ""))
	wantFindings(t, "setup.exe.zst", makeZstd(t, exe), "setup.exe.zst › setup.exe"+programFinding)
	for _, content := range []string{
		makeZstd(t, archive),
		withLargeWindow(makeZstd(t, archive)),
		skippable + makeZstd(t, archive[:1000]) + skippable + makeZstd(t, archive[1000:]),
	} {
		wantFindings(t, "a.tzst", content, "a.tzst › a.tar › setup.exe"+programFinding)
	}
	wantFindings(t, "cut.zst", makeZstd(t, archive)[:2000], "cut.zst › cut cannot be inspected: it is truncated [unreadable-files]")
}

func TestZstandardBombsAreUnreadable(t *testing.T) {
	for _, b := range []bomb{
		{"stream.zst", 830, zstdZeros("\x00\x38", 100), sizeLimitText},
		{"declared.zst", 15, zstdZeros("\x80\x38"+u32(100<<17), 100), sizeLimitText},
		{"frames.zst", 830, strings.Repeat(zstdZeros("\x00\x38", 1), 100), sizeLimitText},
		{"window.zst", 35, withLargeWindow(zstdZeros("\x00\x38", 1000)), "unpacking requires more than 64 MiB"},
	} {
		cost := measure.Cold(t, 2, func() { b.wantStopped(t) })
		measure.AtMost(t, b.name+": allocated bytes", cost.Bytes, b.maxKiB<<10)
	}
}

func FuzzZstd(f *testing.F) {
	f.Add([]byte(makeZstd(f, "text") + zstdZeros("\x00\x38", 2)))
	f.Fuzz(func(t *testing.T, data []byte) { inspectFuzzInput(t, "a.zst", data, (*Inspector).inspectZstd) })
}

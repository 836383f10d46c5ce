package mimeparse

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

// repeatReader repeats text for a total of n bytes.
type repeatReader struct {
	text string
	n, i int
}

func (r *repeatReader) Read(b []byte) (total int, err error) {
	if r.n == 0 {
		return 0, io.EOF
	}
	for total < len(b) && r.n > 0 {
		n := min(len(b)-total, r.n, len(r.text)-r.i)
		copy(b[total:], r.text[r.i:r.i+n])
		total += n
		r.n -= n
		r.i = (r.i + n) % len(r.text)
	}
	return total, nil
}

const (
	base64Line = "TVqQAAMAAAAEAAAA//8AALgAAAAAAAAAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\r\n"
	textLine   = "The quick brown fox jumps over the lazy dog, and again.\r\n"
	mixedHead  = "From: a@example.net\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"
)

// pathologicalMessages are templates for hostile messages of any size, with their expected anomalies.
var pathologicalMessages = []struct {
	name    string
	maxHeap int64 // limit on the live heap of the parser, in KiB
	head    string
	body    string // repeated
	want    Anomalies
}{
	{"attachment", 96, mixedHead + "--b\r\nContent-Type: application/zip\r\nContent-Transfer-Encoding: base64\r\n\r\n", base64Line, NoCloseDelimiter},
	{"text", 256, "From: a@example.net\r\n\r\n", textLine, LongText},
	{"many parts", 400, mixedHead, "--b\r\n\r\nx\r\n", TooManyParts},
	{"parts without text", 336, mixedHead, "--b\r\nContent-Type: application/x; name=abc\r\n", TooManyParts},
	{"parts with much header", 192, mixedHead, "--b\r\nContent-Type: application/x; name=abc\r\nX-Nothing: " + strings.Repeat("x", 30_000) + "\r\n\r\n", NoCloseDelimiter},
	{"deep parts", 304, "", "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n", TooDeep},
	{"deep messages", 1200, "", "Content-Type: message/rfc822\r\n\r\n", TooDeep},
	{"header", 328, "From: a@example.net\r\n", "X-Nothing: " + textLine, LongHeader},
	{"one field", 464, "From: a@example.net\r\nX-Nothing: ", " " + textLine, LongHeader},
	{"one line", 384, "From: a@example.net\r\nX-Nothing: ", "a b c ", LongHeader},
	{"no boundary", 96, mixedHead, textLine, NoBoundary},
	{"a long boundary", 256, "Content-Type: multipart/mixed; boundary=" + strings.Repeat("b", MaxBoundary+1) + "\r\n\r\n", textLine, LongBoundary},
	{"nearly a boundary", 96, strings.Replace(mixedHead, "=b", "=--------b", 1), "\r\n----------\r\n", NoBoundary},
	{"dashes", 256, mixedHead + "--b\r\n\r\n", "\n--", NoCloseDelimiter},
	{"tags", 104, "Content-Type: text/html\r\n\r\n", "<td style='color:red'>", LongText},
	{"a tag", 176, "Content-Type: text/html\r\n\r\n<a href='", "data", LongText},
	{"a comment", 176, "Content-Type: text/html\r\n\r\n<!--", "hello > ", LongText},
	{"broken base64", 256, "Content-Type: text/html\r\nContent-Transfer-Encoding: base64\r\n\r\n", "=a?", BadBase64 | InnerPadding},
	{"broken quoted-printable", 256, "Content-Transfer-Encoding: quoted-printable\r\n\r\n", "= =\t=Z", BadQuotedPrintable},
	{"files in text", 416, "From: a@example.net\r\n\r\n", "begin 644 x\r\n#0V%T\r\nend\r\n", EmbeddedFile},
	{"a charset that lies", 184, "Content-Type: text/html; charset=utf-16\r\n\r\n", "<p>\xD8\x00", LongText},
}

// TestMemoryIsBoundedWhateverTheSize parses 6 MiB of each pathological message and measures the heap.
func TestMemoryIsBoundedWhateverTheSize(t *testing.T) {
	tier.NoRace(t)
	const size = 6 << 20
	for _, c := range pathologicalMessages {
		t.Run(c.name, func(t *testing.T) {
			var grown int64
			for _, mode := range []Mode{Primary, Alternate} {
				r := &heapSampler{t: t, Reader: io.MultiReader(strings.NewReader(c.head), &repeatReader{text: c.body, n: size})}
				before := measure.LiveHeap(t)
				v, err := Summarize(r, mode)
				if err != nil || v.Size < size {
					t.Errorf("%d bytes were read: %v", v.Size, err)
				}
				if mode == Primary && !v.Anomalies.Has(c.want) {
					t.Errorf("odd: %s; want %s", v.Anomalies, c.want)
				}
				grown = max(grown, r.peak-before)
				if !v.Anomalies.Ambiguous() {
					break
				}
			}
			measure.AtMost(t, "heap growth in bytes", grown, c.maxHeap<<10)
		})
	}
}

// heapSampler is a reader that periodically samples the live heap size and records the peak.
type heapSampler struct {
	io.Reader
	t     *testing.T
	reads int
	peak  int64
}

func (s *heapSampler) Read(b []byte) (int, error) {
	if s.reads++; s.reads%16 == 0 {
		s.peak = max(s.peak, measure.LiveHeap(s.t))
	}
	return s.Reader.Read(b)
}

// typicalMessage returns a 4 KiB plain-text message with a header of realistic length.
func typicalMessage() []byte {
	var text bytes.Buffer
	for i := range 12 {
		fmt.Fprintf(&text, "Received: from mx%d.example.net (mx%d.example.net [192.0.2.%d])\r\n\tby mail.example.org with ESMTPS id a%d;\r\n"+
			"\tMon, 1 Dec 2026 12:00:00 +0000\r\n", i, i, i, i)
	}
	text.WriteString("From: =?utf-8?q?J=C3=B6rg?= <joerg@example.net>\r\nTo: info@jansen.example\r\nSubject: Hello\r\n" +
		"MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n")
	for text.Len() < 4096 {
		text.WriteString(textLine)
	}
	return text.Bytes()
}

// BenchmarkSummarize parses the header, structure and text. It reuses one Message, as a server would.
func BenchmarkSummarize(b *testing.B) {
	newsletter := strings.Repeat("<tr><td style='color:red; font-size:12px'><a href='https://example.net/x?y=z&amp;a=b'>An offer</a></td>"+
		"<td>for everybody &amp; everything</td></tr>\r\n", 250)
	for _, c := range []struct {
		name    string
		message []byte
	}{
		{"plain 4k", typicalMessage()},
		{"html 40k", []byte("Content-Type: text/html; charset=utf-8\r\n\r\n<html><body><table>" + newsletter)},
		{"attachment 1M", []byte(pathologicalMessages[0].head + strings.Repeat(base64Line, 1<<20/len(base64Line)))},
	} {
		b.Run(c.name, func(b *testing.B) {
			r := bytes.NewReader(c.message)
			m := Open(r, Primary)
			b.SetBytes(int64(len(c.message)))
			b.ReportAllocs()
			for b.Loop() {
				r.Reset(c.message)
				m.Reset(r, Primary)
				if v, _ := m.Summarize(); len(v.Parts) == 0 {
					b.Fatal(v)
				}
			}
		})
	}
}

// BenchmarkContent decodes an attachment.
func BenchmarkContent(b *testing.B) {
	message := []byte(pathologicalMessages[0].head + strings.Repeat(base64Line, 1<<20/len(base64Line)))
	r := bytes.NewReader(message)
	m := Open(r, Primary)
	b.SetBytes(int64(len(message)))
	b.ReportAllocs()
	for b.Loop() {
		r.Reset(message)
		m.Reset(r, Primary)
		for p := m.Next(); p != nil; p = m.Next() {
			_, _ = io.Copy(io.Discard, p)
		}
	}
}

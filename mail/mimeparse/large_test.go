package mimeparse

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// endless gives the same text again and again, n bytes in all.
type endless struct {
	text string
	n, i int
}

func (e *endless) Read(b []byte) (total int, err error) {
	if e.n == 0 {
		return 0, io.EOF
	}
	for total < len(b) && e.n > 0 {
		n := min(len(b)-total, e.n, len(e.text)-e.i)
		copy(b[total:], e.text[e.i:e.i+n])
		total += n
		e.n -= n
		e.i = (e.i + n) % len(e.text)
	}
	return total, nil
}

const (
	base64Line = "TVqQAAMAAAAEAAAA//8AALgAAAAAAAAAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\r\n"
	textLine   = "The quick brown fox jumps over the lazy dog, and again.\r\n"
	mixedHead  = "From: a@example.net\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"
)

// monsters are messages of any size that somebody may send, and what has to be said of each.
var monsters = []struct {
	name string
	head string
	body string // again and again
	want Oddities
}{
	{"attachment", mixedHead + "--b\r\nContent-Type: application/zip\r\nContent-Transfer-Encoding: base64\r\n\r\n", base64Line, NoEnd},
	{"text", "From: a@example.net\r\n\r\n", textLine, LongText},
	{"many parts", mixedHead, "--b\r\n\r\nx\r\n", ManyParts},
	{"parts without text", mixedHead, "--b\r\nContent-Type: application/x; name=abc\r\n", ManyParts},
	{"parts with much header", mixedHead, "--b\r\nContent-Type: application/x; name=abc\r\nX-Nothing: " + strings.Repeat("x", 30_000) + "\r\n\r\n", NoEnd},
	{"deep parts", "", "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n", DeepParts},
	{"deep messages", "", "Content-Type: message/rfc822\r\n\r\n", DeepParts},
	{"header", "From: a@example.net\r\n", "X-Nothing: " + textLine, LongHeader},
	{"one field", "From: a@example.net\r\nX-Nothing: ", " " + textLine, LongHeader},
	{"one line", "From: a@example.net\r\nX-Nothing: ", "a b c ", LongHeader},
	{"no boundary", mixedHead, textLine, NoBoundary},
	{"a long boundary", "Content-Type: multipart/mixed; boundary=" + strings.Repeat("b", MaxBoundary+1) + "\r\n\r\n", textLine, LongBoundary},
	{"nearly a boundary", strings.Replace(mixedHead, "=b", "=--------b", 1), "\r\n----------\r\n", NoBoundary},
	{"dashes", mixedHead + "--b\r\n\r\n", "\n--", NoEnd},
	{"tags", "Content-Type: text/html\r\n\r\n", "<td style='color:red'>", LongText},
	{"a tag", "Content-Type: text/html\r\n\r\n<a href='", "data", LongText},
	{"a comment", "Content-Type: text/html\r\n\r\n<!--", "hello > ", LongText},
	{"broken base64", "Content-Type: text/html\r\nContent-Transfer-Encoding: base64\r\n\r\n", "=a?", BadBase64 | InnerPadding},
	{"broken quoted-printable", "Content-Transfer-Encoding: quoted-printable\r\n\r\n", "= =\t=Z", BadQuoted},
	{"files in text", "From: a@example.net\r\n\r\n", "begin 644 x\r\n#0V%T\r\nend\r\n", FileInText},
	{"a charset that lies", "Content-Type: text/html; charset=utf-16\r\n\r\n", "<p>\xD8\x00", LongText},
}

// TestMemoryIsBoundedWhateverTheSize reads 6 MB of each monster, and has the heap measured.
func TestMemoryIsBoundedWhateverTheSize(t *testing.T) {
	tier.NoRace(t)
	const size, bound = 6 << 20, 2 << 20
	for _, monster := range monsters {
		t.Run(monster.name, func(t *testing.T) {
			for _, how := range []Reading{First, Second} {
				r := &watched{Reader: io.MultiReader(strings.NewReader(monster.head), &endless{text: monster.body, n: size})}
				runtime.GC()
				var before runtime.MemStats
				runtime.ReadMemStats(&before)
				v, err := Look(r, how)
				if err != nil || v.Size < size {
					t.Errorf("%d bytes were read: %v", v.Size, err)
				}
				if how == First && !v.Oddities.Has(monster.want) {
					t.Errorf("odd: %s; want %s", v.Oddities, monster.want)
				}
				if grown := int64(r.most) - int64(before.HeapAlloc); grown > bound {
					t.Errorf("the heap grew by %d KiB", grown>>10)
				}
				if !v.Oddities.Ambiguous() {
					break
				}
			}
		})
	}
}

// watched measures, now and then, what is alive on the heap.
type watched struct {
	io.Reader
	reads int
	most  uint64
}

func (w *watched) Read(b []byte) (int, error) {
	if w.reads++; w.reads%16 == 0 {
		var now runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&now)
		w.most = max(w.most, now.HeapAlloc)
	}
	return w.Reader.Read(b)
}

// ordinary is a plain message of 4 KiB with a header as long as they are today.
func ordinary() []byte {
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

// BenchmarkLook reads header, structure and text. One Message reads all, as a server would.
func BenchmarkLook(b *testing.B) {
	newsletter := strings.Repeat("<tr><td style='color:red; font-size:12px'><a href='https://example.net/x?y=z&amp;a=b'>An offer</a></td>"+
		"<td>for everybody &amp; everything</td></tr>\r\n", 250)
	for _, c := range []struct {
		name    string
		message []byte
	}{
		{"plain 4k", ordinary()},
		{"html 40k", []byte("Content-Type: text/html; charset=utf-8\r\n\r\n<html><body><table>" + newsletter)},
		{"attachment 1M", []byte(monsters[0].head + strings.Repeat(base64Line, 1<<20/len(base64Line)))},
	} {
		b.Run(c.name, func(b *testing.B) {
			r := bytes.NewReader(c.message)
			m := Open(r, First)
			b.SetBytes(int64(len(c.message)))
			b.ReportAllocs()
			for b.Loop() {
				r.Reset(c.message)
				m.Reset(r, First)
				if v, _ := m.Look(); len(v.Parts) == 0 {
					b.Fatal(v)
				}
			}
		})
	}
}

// BenchmarkContent decodes an attachment.
func BenchmarkContent(b *testing.B) {
	message := []byte(monsters[0].head + strings.Repeat(base64Line, 1<<20/len(base64Line)))
	r := bytes.NewReader(message)
	m := Open(r, First)
	b.SetBytes(int64(len(message)))
	b.ReportAllocs()
	for b.Loop() {
		r.Reset(message)
		m.Reset(r, First)
		for p := m.Next(); p != nil; p = m.Next() {
			_, _ = io.Copy(io.Discard, p)
		}
	}
}

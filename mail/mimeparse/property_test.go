package mimeparse

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"bsmtpd/test/external"
)

// corpusMessages returns the small messages of the external corpus.
func corpusMessages(t testing.TB) (all [][]byte) {
	for _, folder := range []string{"ham", "spam", "mime-enmime", "mime-rspamd"} {
		_ = filepath.WalkDir(external.Path(t, "corpus/"+folder), func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return nil
			}
			if data, err := os.ReadFile(path); err == nil && len(data) < 20_000 {
				all = append(all, data)
			}
			return nil
		})
	}
	return all
}

// complexMessage contains most kinds of parts.
const complexMessage = `Content-Type: multipart/mixed; boundary=a; boundary=b
no field

--a
Content-Type: message/rfc822
Content-Transfer-Encoding: base64

RnJvbTogYUBiDQoNCmhlbGxvDQo=
--ab
Content-Type: text/plain

look
begin 644 x.exe
#0V%T
` + "`" + `
end
behind
--a
Content-Type: multipart/alternative; boundary="=?"
Content-Transfer-Encoding: quoted-printable

--=3D?

x=
--=3D?--
--a--
TVqQAAMAAAAEAAAA//8AALgAAAAAAAAAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
--a

late
`

// transcript parses a message with the given initial buffer size. It returns a dump of all results and the total
// content length.
func transcript(message []byte, mode Mode, buffer int) (text string, total int) {
	var b strings.Builder
	m := &Message{shared: new(sharedState)}
	m.src.buf = make([]byte, buffer)
	m.open(bytes.NewReader(message), mode)
	fmt.Fprintf(&b, "%q\n", m.Header)
	for p := m.Next(); p != nil; p = m.Next() {
		content, _ := io.ReadAll(p)
		total += len(content)
		fmt.Fprintf(&b, "%d %d %q %q %q %d %q\n", p.Kind, p.Depth, p.Type, p.Names(), p.Header, len(content), content)
	}
	fmt.Fprintln(&b, m.Size(), m.Anomalies())
	return b.String(), total
}

// FuzzMessage checks that, for any input, parsing ends without a panic, does not depend on the buffer size, returns
// no more bytes than the input has, and consumes all of it.
func FuzzMessage(f *testing.F) {
	f.Add([]byte(crlf(sampleMessage)))
	f.Add([]byte(complexMessage))
	f.Fuzz(checkInvariants)
}

// FuzzCorpusMessage is FuzzMessage with the external corpus as its seeds.
func FuzzCorpusMessage(f *testing.F) {
	for _, seed := range corpusMessages(f) {
		f.Add(seed)
	}
	f.Fuzz(checkInvariants)
}

func checkInvariants(t *testing.T, message []byte) {
	for _, mode := range []Mode{Primary, Alternate} {
		whole, total := transcript(message, mode, initialBufferSize)
		if total > len(message) {
			t.Fatalf("%d bytes came out of %d", total, len(message))
		}
		for _, buffer := range []int{1, 300} {
			if small, _ := transcript(message, mode, buffer); small != whole {
				t.Fatalf("with a buffer of %d it reads\n%s\nelse\n%s", buffer, small, whole)
			}
		}
		v, err := Summarize(bytes.NewReader(message), mode)
		if err != nil || v.Size != int64(len(message)) {
			t.Fatalf("%d of %d bytes were read: %v", v.Size, len(message), err)
		}
		for _, text := range v.Texts {
			if len(text.Text) > MaxText || len(text.Links) > MaxLinks {
				t.Fatalf("%d bytes of text, %d links", len(text.Text), len(text.Links))
			}
		}
		v.Header.Addresses("From")
		_ = v.Header.Decoded("Subject")
	}
}

// FuzzValue parses arbitrary bytes as a header value.
func FuzzValue(f *testing.F) {
	for _, seed := range []string{
		`"Anna, B." <anna@example.net>, Team: bob@example.net (Bob (jr)), <c@d>;`, `a@b <c@d> <e@f>, "x`, `=?utf-8?q?a=40b?= <c@d>`,
		`text/plain; charset="utf-8"; name*0*=utf-8''a%20; name*1=b.exe`, `attachment; filename="=?utf-8?b?w7w=?="; filename=x y.exe`,
		`=?utf-8?b?w7w?= =?utf-8?q?=C3?= =?UTF-8?Q?=BC?= =?utf-7?q?+AGE-?= =?x?x?x?=`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if text := DecodeWords(value); !utf8.ValidString(text) || len(text) > 3*len(value) {
			t.Errorf("%q becomes %q", value, text)
		}
		h := Header{{"From", value}, {"Content-Type", value}, {"Content-Disposition", value}}
		size := 0
		for _, a := range h.Addresses("from") {
			_ = a.Domain()
			size += len(a.Addr)
		}
		if size > 3*len(value) { // Latin-1 grows in UTF-8
			t.Errorf("the addresses of %q are much longer than it", value)
		}
		m := &Message{shared: new(sharedState)}
		for _, name := range m.beginPart(h).Names() {
			if len(name) > 3*len(value) {
				t.Errorf("%q has the name %q", value, name)
			}
		}
	})
}

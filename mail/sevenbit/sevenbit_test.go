package sevenbit

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"mime/quotedprintable"
	netmail "net/mail"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"pgregory.net/rapid"
)

// convert returns msg as converted for a 7-bit server.
func convert(t interface{ Fatal(...any) }, msg string) string { return convertWith(t, msg, NewPlan) }

// convertWith returns msg as converted by the Plan that planner makes.
func convertWith(t interface{ Fatal(...any) }, msg string, planner func(func() (io.ReadCloser, error)) (*Plan, error)) string {
	p, err := planner(func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(msg)), nil })
	if err != nil {
		t.Fatal(err)
	}
	if p == nil {
		return msg
	}
	out, err := io.ReadAll(p.Reader(strings.NewReader(msg)))
	if err != nil {
		t.Fatal(err)
	}
	if int64(len(out)) != p.Size() {
		t.Fatal("size", p.Size(), "for", len(out), "octets")
	}
	return string(out)
}

func crlf(s string) string { return strings.ReplaceAll(strings.TrimPrefix(s, "\n"), "\n", "\r\n") }

func TestPlainMailStaysAsItIs(t *testing.T) {
	p, err := NewPlan(func() (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader("Content-Transfer-Encoding: 8bit\r\n\r\nonly said to be\r\n")), nil
	})
	if p != nil || err != nil {
		t.Fatalf("%+v, %v", p, err)
	}
}

func TestWhatBecomesOfRealMail(t *testing.T) {
	for _, c := range []struct{ name, in, out string }{
		{"text of today", `
Subject: offerte
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: 8bit

Een café = goed ` + `
tot morgen
`, `
Subject: offerte
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: quoted-printable

Een caf=C3=A9 =3D goed=20
tot morgen
`},
		{"a script that says nothing of its text", `
Subject: storing

Het café is dicht
`, `
Subject: storing
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: quoted-printable

Het caf=C3=A9 is dicht
`},
		{"a script of 1999", "\nSubject: caf\xe9 d'or\n\ncaf\xe9\n", `
Subject: =?windows-1252?q?caf=E9?= d'or
MIME-Version: 1.0
Content-Transfer-Encoding: quoted-printable

caf=E9
`},
		{"only one part needs it", `
MIME-Version: 1.0
Content-Type: multipart/mixed; boundary=a
Content-Transfer-Encoding: 8bit

--a
Content-Type: text/plain; charset=utf-8

hallo
--a
Content-Transfer-Encoding: binary
Content-Type: text/html; charset=utf-8

<p>één</p>
--a--
naschrift é
`, `
MIME-Version: 1.0
Content-Type: multipart/mixed; boundary=a
Content-Transfer-Encoding: 7bit

--a
Content-Type: text/plain; charset=utf-8

hallo
--a
Content-Transfer-Encoding: quoted-printable
Content-Type: text/html; charset=utf-8

<p>=C3=A9=C3=A9n</p>
--a--
naschrift ??
`},
		{"a forwarded message, which must not be encoded itself", `
MIME-Version: 1.0
Content-Type: message/rfc822
Content-Transfer-Encoding: 8bit

Subject: één
Content-Type: text/plain; charset=utf-8

één
`, `
MIME-Version: 1.0
Content-Type: message/rfc822
Content-Transfer-Encoding: 7bit

Subject: =?utf-8?q?=C3=A9=C3=A9n?=
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: quoted-printable

=C3=A9=C3=A9n
`},
		{"names, comments and files", `
From: José "Pepe" García <jose@example.net>, "Müller, Jan" <jan@example.net>, piet@example.net (één twee)
To: jos@example.net, Anna de Vries <anna@example.net>
Subject: Re: de café rekening van mei
Content-Type: application/pdf; name="rekening; mei één.pdf"; x=1
Content-Transfer-Encoding: base64

Zm9v
`, `
From: =?utf-8?q?Jos=C3=A9_Pepe_Garc=C3=ADa?= <jose@example.net>, =?utf-8?q?M=C3=BCller,_Jan?= <jan@example.net>, piet@example.net (=?utf-8?q?=C3=A9=C3=A9n?= twee)
To: jos@example.net, Anna de Vries <anna@example.net>
Subject: Re: de =?utf-8?q?caf=C3=A9?= rekening van mei
Content-Type: application/pdf; name="=?utf-8?q?rekening;_mei_=C3=A9=C3=A9n.pdf?="; x=1
Content-Transfer-Encoding: base64

Zm9v
`},
		{"a text without a header", "\nHet café is dicht: vandaag\n", `
MIME-Version: 1.0
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: quoted-printable

Het caf=C3=A9 is dicht: vandaag
`},
		{"quoted-printable that is not quite", `
Content-Transfer-Encoding: quoted-printable

caf=C3=A9 é
`, `
Content-Transfer-Encoding: quoted-printable

caf=C3=A9 =C3=A9
`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, want := convert(t, crlf(c.in)), crlf(c.out); got != want {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

// part is a randomly generated message or MIME part.
type part struct {
	header []string
	body   string // leaf parts only
	parts  []part
}

var contents = []*rapid.Generator[string]{
	rapid.StringMatching(`([ -~éßж€\t]{0,90}\r\n){0,6}[ -~é]{0,40}`),
	rapid.Map(rapid.SliceOfN(rapid.Byte(), 0, 300), func(b []byte) string { return string(bytes.ReplaceAll(b, []byte("\n"), nil)) }),
	rapid.Just("--b\r\n"), rapid.Just("\r\n\r\n"), rapid.Just(strings.Repeat("ж", 3000)), rapid.Just(""),
	rapid.Just(strings.Repeat("<td>x=y</td>", 300) + "\r\nx"), rapid.Just(strings.Repeat("<b>é</b> ", 20_000)),
}

func drawPart(t *rapid.T, depth int) part {
	var p part
	if depth < 4 && rapid.IntRange(0, 2).Draw(t, "multipart") == 0 {
		for range rapid.IntRange(1, 3).Draw(t, "parts") {
			p.parts = append(p.parts, drawPart(t, depth+1))
		}
		return p
	}
	p.body = rapid.OneOf(contents...).Draw(t, "text")
	p.header = []string{rapid.SampledFrom([]string{"", "Content-Type: text/plain; charset=utf-8\r\n", "Content-Type: application/octet-stream\r\n"}).Draw(t, "type"),
		rapid.SampledFrom([]string{"", "Content-Transfer-Encoding: 8bit\r\n", "content-transfer-encoding : BINARY\r\n"}).Draw(t, "encoding")}
	return p
}

func (p *part) write(b *strings.Builder, n *int) {
	if p.parts == nil {
		b.WriteString(strings.Join(p.header, "") + "\r\n" + p.body)
		return
	}
	*n++
	delimiter := fmt.Sprintf("=_%d", *n)
	fmt.Fprintf(b, "Content-Type: multipart/mixed;\r\n boundary=\"%s\"\r\n\r\nprologue é\r\n", delimiter)
	for i := range p.parts {
		b.WriteString("--" + delimiter + "\r\n")
		p.parts[i].write(b, n)
		b.WriteString("\r\n")
	}
	b.WriteString("--" + delimiter + "--\r\n")
}

// decodeLeaves returns the content of each leaf part, as decoded by the standard library.
func decodeLeaves(t *rapid.T, contentType, encoding string, r io.Reader) (out []string) {
	if kind, params, _ := mime.ParseMediaType(contentType); strings.HasPrefix(kind, "multipart/") {
		m := multipart.NewReader(r, params["boundary"])
		for {
			p, err := m.NextRawPart()
			if err == io.EOF {
				return out
			}
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, decodeLeaves(t, p.Header.Get("Content-Type"), p.Header.Get("Content-Transfer-Encoding"), p)...)
		}
	}
	switch encoding {
	case "quoted-printable":
		r = quotedprintable.NewReader(r)
	case "base64":
		r = base64.NewDecoder(base64.StdEncoding, r)
	}
	b, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return append(out, string(b))
}

func decodeMessage(t *rapid.T, msg string) []string {
	m, err := netmail.ReadMessage(strings.NewReader(msg))
	if err != nil {
		t.Fatal(err)
	}
	return decodeLeaves(t, m.Header.Get("Content-Type"), m.Header.Get("Content-Transfer-Encoding"), m.Body)
}

// The converted message is 7-bit, has no long lines, and decodes to exactly the same parts.
func TestEveryPartSaysTheSame(t *testing.T) {
	tier.NoRace(t)
	rapid.Check(t, func(t *rapid.T) {
		p := drawPart(t, 0)
		var b strings.Builder
		b.WriteString("Subject: x\r\n")
		p.write(&b, new(int))
		in := b.String()
		out := convert(t, in)
		if !mail.IsASCII([]byte(out)) {
			t.Fatalf("8-bit text is left:\n%q", out)
		}
		if again := convert(t, out); again != out {
			t.Fatalf("converted twice it changed:\n%q\n%q", out, again)
		}
		assertSameParts(t, in, out)
		wrapped := convertWith(t, in, NewLongLinePlan)
		if hasLongLine([]byte(out)) || hasLongLine([]byte(wrapped)) {
			t.Fatalf("long lines are left:\n%q\n%q", out, wrapped)
		}
		if !hasLongLine([]byte(in)) && wrapped != in {
			t.Fatalf("without need\n%q\nbecame\n%q", in, wrapped)
		}
		assertSameParts(t, in, wrapped)
	})
}

func assertSameParts(t *rapid.T, in, out string) {
	before, after := decodeMessage(t, in), decodeMessage(t, out)
	if len(before) != len(after) {
		t.Fatalf("%d parts became %d:\n%q\n%q", len(before), len(after), in, out)
	}
	for i := range before {
		// A missing final line ending is added in transit, so ignore that difference.
		if a := after[i]; before[i] != a && before[i]+"\r\n" != a && before[i] != a+"\r\n" {
			t.Fatalf("part %d was %q and is %q", i, before[i], a)
		}
	}
}

// A signature over 8-bit content must remain valid even if a server does not offer 8BITMIME.
func TestWhatIsSignedStaysAsItIs(t *testing.T) {
	signed := crlf(`
Content-Type: multipart/signed; protocol="application/pkcs7-signature"; boundary=s

--s
Content-Type: multipart/mixed; boundary=in
X-Note: café

voilà
--in
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: 8bit

Een café = goed
--in--
adieu, café
--s
Content-Type: application/pkcs7-signature
Content-Transfer-Encoding: base64

MIIB
--s--
`)
	head := "Subject: x\r\nMIME-Version: 1.0\r\nContent-Transfer-Encoding: 8bit\r\n"
	if got := convert(t, head+signed); got != head+signed {
		t.Errorf("it became\n%s", got)
	}
	// A mailing list has wrapped the signed message and added a footer.
	got := convert(t, head+crlf(`
Content-Type: multipart/mixed; boundary=list

--list
`)+signed+crlf(`
--list
Content-Type: text/plain; charset=utf-8
Content-Transfer-Encoding: 8bit

the café list
--list--
`))
	if !strings.Contains(got, signed) || !strings.Contains(got, "caf=C3=A9 list") || !strings.Contains(got, "Transfer-Encoding: 8bit\r\nContent-Type: multipart/mixed") {
		t.Errorf("within others it became\n%s", got)
	}
	long := strings.Replace(signed, "Een café", strings.Repeat("é", maxLine), 1)
	if got := convert(t, head+long); hasLongLine([]byte(got)) {
		t.Error("a line is left that no server has to take")
	}
}

// The CRLF of a long line straddles the end of the read buffer.
func TestALineEndIsNotTornApart(t *testing.T) {
	text := "é" + strings.Repeat("x", lineBufferSize-3)
	got := convert(t, "Subject: x\r\n\r\n"+text+"\r\nend\r\n")
	if strings.Contains(got, "=0D") || !strings.HasSuffix(got, "x\r\nend\r\n") {
		t.Fatalf("%q", got[len(got)-100:])
	}
}

func TestTooManyPartsAreNotConverted(t *testing.T) {
	for name, msg := range map[string]string{
		"parts":   "Content-Type: multipart/mixed; boundary=a\r\n\r\n" + strings.Repeat("--a\r\n\r\n", maxParts) + "é",
		"forward": strings.Repeat("Content-Type: message/rfc822\r\n\r\n", maxParts) + "é",
	} {
		_, err := NewPlan(func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(msg)), nil })
		if !IsTooManyParts(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// For any input, conversion terminates and produces exactly Plan.Size octets.
func FuzzConvert(f *testing.F) {
	f.Add([]byte("Subject: é\r\nContent-Type: multipart/mixed; boundary=\"a\"\r\n\r\n--a\r\n\r\né\r\n--a--"))
	f.Add([]byte("--\r\n é:\r\r\n\nContent-Type: message/rfc822\n\n\xff"))
	f.Fuzz(func(t *testing.T, in []byte) {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(in)), nil }
		p, err := NewPlan(open)
		if err != nil || p == nil {
			return
		}
		out, err := io.ReadAll(p.Reader(bytes.NewReader(in)))
		if err != nil || int64(len(out)) != p.Size() {
			t.Fatalf("%d octets, %d said, %v", len(out), p.Size(), err)
		}
	})
}

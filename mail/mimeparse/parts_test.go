package mimeparse

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

// crlf converts line endings to CRLF, as in SMTP.
func crlf(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }

const sampleMessage = `From: =?utf-8?q?J=C3=B6rg?= <joerg@example.net>, "Anna, B." <anna@example.org>
To: info@jansen.example
Subject: the
 invoice
Content-Type: multipart/mixed; boundary="outer"

This is a multi-part message in MIME format.
--outer
Content-Type: multipart/alternative; boundary=inner

--inner
Content-Type: text/plain; charset=iso-8859-1
Content-Transfer-Encoding: quoted-printable

Gr=FC=DFe, siehe https://example.net/x.
--inner
Content-Type: text/html; charset=utf-8

<p>Grüße, <a href="https://example.net/y">example.org</a></p>
--inner--
--outer
Content-Type: application/octet-stream; name="invoice.exe"
Content-Transfer-Encoding: base64
Content-Disposition: attachment; filename="invoice.pdf"

aGVsbG8g
d29ybGQ=
--outer--
`

// TestNextWalksAllParts iterates over an ordinary message with an attachment.
func TestNextWalksAllParts(t *testing.T) {
	m := Open(strings.NewReader(crlf(sampleMessage)), Primary)
	if got := m.Header.Get("subject"); got != "the invoice" {
		t.Errorf("subject %q", got)
	}
	want := []Address{{"Jörg", "joerg@example.net"}, {"Anna, B.", "anna@example.org"}}
	if got := m.Header.Addresses("From"); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("from %q", got)
	}
	var walk strings.Builder
	for p := m.Next(); p != nil; p = m.Next() {
		content, err := io.ReadAll(p)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&walk, "%d %s %q %q\n", p.Depth, p.Type, p.Names(), content)
	}
	if want := `0 multipart/mixed [] ""
1 text/plain [] "This is a multi-part message in MIME format."
1 multipart/alternative [] ""
2 text/plain [] "Gr\xfc\xdfe, siehe https://example.net/x."
2 text/html [] "<p>Grüße, <a href=\"https://example.net/y\">example.org</a></p>"
1 application/octet-stream ["invoice.pdf" "invoice.exe"] "hello world"
`; walk.String() != want {
		t.Errorf("the walk was\n%s", walk.String())
	}
	if m.Anomalies() != 0 {
		t.Errorf("odd: %s", m.Anomalies())
	}
}

func TestSummarizeExtractsText(t *testing.T) {
	v, err := Summarize(strings.NewReader(crlf(sampleMessage)), Primary)
	if err != nil || len(v.Texts) != 2 {
		t.Fatal(v.Texts, err)
	}
	if got := v.Texts[0]; got.Text != "Grüße, siehe https://example.net/x." || got.Links[0].URL != "https://example.net/x" {
		t.Errorf("%+v", got)
	}
	if got := v.Texts[1]; got.Text != "Grüße, example.org" || got.Links[0] != (Link{"a", "https://example.net/y", "example.org"}) {
		t.Errorf("%+v", got)
	}
}

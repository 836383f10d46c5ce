package mimeparse

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// describeParts describes the parts of a message, one per line.
func describeParts(message string, mode Mode) (string, Anomalies) {
	var b strings.Builder
	m := Open(strings.NewReader(message), mode)
	for p := m.Next(); p != nil; p = m.Next() {
		content, _ := io.ReadAll(p)
		kind := [...]string{"leaf", "multipart", "inside", "outside"}[p.Kind]
		fmt.Fprintf(&b, "%s%s %s", strings.Repeat("  ", p.Depth), kind, p.Type)
		if names := p.Names(); names != nil {
			fmt.Fprintf(&b, " %q", names)
		}
		if len(content) > 0 {
			fmt.Fprintf(&b, ": %q", content)
		}
		b.WriteByte('\n')
	}
	return b.String(), m.Anomalies()
}

// Each case is an ambiguous message with its interpretation by most mail clients and by the others.
func TestWhatCanBeReadInTwoWaysIsReadInBoth(t *testing.T) {
	for _, c := range []struct {
		name, message, primary, alternate string
		anomalies                         Anomalies
	}{
		{"two types", "Content-Type: text/plain\nContent-Type: text/html\n\nx",
			"leaf text/plain: \"x\"\n", "leaf text/html: \"x\"\n", ConflictingTypes},
		{"two encodings", "Content-Transfer-Encoding: 7bit\nContent-Transfer-Encoding: base64\n\naGk=",
			"leaf text/plain: \"aGk=\"\n", "leaf text/plain: \"hi\"\n", ConflictingEncodings},
		{"two boundaries", "Content-Type: multipart/mixed; boundary=a; boundary=b\n\n--a\n\nx\n--b\n\ny\n--b--\n--a--",
			"multipart multipart/mixed\n  leaf text/plain: \"x\\n--b\\n\\ny\\n--b--\"\n",
			"multipart multipart/mixed\n  outside text/plain: \"--a\\n\\nx\"\n  leaf text/plain: \"y\"\n  outside text/plain: \"--a--\"\n",
			ConflictingBoundaries},
		{"a boundary that is not the one", "Content-Type: multipart/mixed; boundary=a\n\n--b\nContent-Type: text/html\n\nx\n--b--",
			"multipart multipart/mixed\n  outside text/plain: \"--b\\nContent-Type: text/html\\n\\nx\\n--b--\"\n",
			"multipart multipart/mixed\n  leaf text/html: \"x\"\n", NoBoundary},
		{"nearly a boundary", "Content-Type: multipart/mixed; boundary=a\n\n--a\n\nx\n--ab\n\ny\n--a--",
			"multipart multipart/mixed\n  leaf text/plain: \"x\\n--ab\\n\\ny\"\n",
			"multipart multipart/mixed\n  leaf text/plain: \"x\"\n  leaf text/plain: \"y\"\n", LooseBoundary},
		{"a line that is no field", "Subject: x\nno field\nContent-Type: text/html\n\nx",
			"leaf text/html: \"x\"\n", "leaf text/plain: \"no field\\nContent-Type: text/html\\n\\nx\"\n", BadHeaderLine},
		{"nearly an empty line", "Subject: x\n \nContent-Type: text/html\n\nx",
			"leaf text/html: \"x\"\n", "leaf text/plain: \" \\nContent-Type: text/html\\n\\nx\"\n", BadHeaderLine},
		{"a padding inside", "Content-Transfer-Encoding: base64\n\naGk=aGk=",
			"leaf text/plain: \"hihi\"\n", "leaf text/plain: \"hi\\x1a\\x1a\"\n", InnerPadding},
		{"a multipart in base64", "Content-Type: multipart/mixed; boundary=a\nContent-Transfer-Encoding: base64\n\nLS1hCgpoaQotLWEtLQo=",
			"multipart multipart/mixed\n  outside text/plain: \"LS1hCgpoaQotLWEtLQo=\"\n",
			"multipart multipart/mixed\n  leaf text/plain: \"hi\"\n", EncodedMultipart},
	} {
		primary, anomalies := describeParts(c.message, Primary)
		if primary != c.primary || !anomalies.Has(c.anomalies) || !anomalies.Ambiguous() {
			t.Errorf("%s: odd: %s\n%s want\n%s", c.name, anomalies, primary, c.primary)
		}
		if alternate, _ := describeParts(c.message, Alternate); alternate != c.alternate {
			t.Errorf("%s, the other way\n%s want\n%s", c.name, alternate, c.alternate)
		}
	}
}

// The cases are structures that other parsers reject.
func TestNothingIsLostOfABrokenMessage(t *testing.T) {
	const head = "Content-Type: multipart/mixed; boundary=a\n\n"
	run := strings.Repeat("TVqQ", 20)
	for _, c := range []struct {
		name, message, want string
		anomalies           Anomalies
	}{
		{"nothing", "", "leaf text/plain\n", 0},
		{"no header", "hello world\nyou\n", "leaf text/plain: \"hello world\\nyou\\n\"\n", BadHeaderLine},
		{"no last boundary", head + "--a\n\nx\n", "multipart multipart/mixed\n  leaf text/plain: \"x\\n\"\n", NoCloseDelimiter},
		{"the last boundary like the others", head + "--a\n\nx\n--a\n", "multipart multipart/mixed\n  leaf text/plain: \"x\"\n", NoCloseDelimiter},
		{"a part behind the end", head + "--a\n\nx\n--a--\n--a\n\ny",
			"multipart multipart/mixed\n  leaf text/plain: \"x\"\n  leaf text/plain: \"y\"\n", PartAfterClose},
		{"an inner part without end", head + "--a\nContent-Type: multipart/mixed; boundary=b\n\n--b\n\nx\n--a\n\ny\n--a--",
			"multipart multipart/mixed\n  multipart multipart/mixed\n    leaf text/plain: \"x\"\n  leaf text/plain: \"y\"\n", NoCloseDelimiter},
		{"text outside of all parts", head + "--a\n\nx\n--a--\n" + strings.Repeat("you won ", 300),
			"multipart multipart/mixed\n  leaf text/plain: \"x\"\n  outside text/plain: \"" + strings.Repeat("you won ", 300) + "\"\n", OutsideText},
		{"no boundary stated", "Content-Type: multipart/mixed\n\n--x\nContent-Type: text/html\n\ny\n--x--",
			"multipart multipart/mixed\n  leaf text/html: \"y\"\n", NoBoundary},
		{"none at all", "Content-Type: multipart/mixed\n\nhello\n" + run + "\n" + run + "\n\nyou\n",
			"leaf multipart/mixed: \"hello\\n\"\nleaf application/octet-stream: " + fmt.Sprintf("%q", strings.Repeat("MZ\x90", 40)) +
				"\nleaf multipart/mixed: \"you\\n\"\n", NoBoundary | EmbeddedFile},
		{"a message in base64", "Content-Type: message/rfc822\nContent-Transfer-Encoding: base64\n\nU3ViamVjdDogeAoKaGk=",
			"inside message/rfc822\n  leaf text/plain: \"hi\"\n", 0},
		{"an unknown encoding", "Content-Transfer-Encoding: x-zip\n\nx", "leaf text/plain: \"x\"\n", UnknownEncoding},
		{"a file in a text", "Subject: x\n\nlook\nbegin 644 my file.exe\n#0V%T\n`\nend\nthere\n",
			"leaf text/plain: \"look\\n\"\nleaf application/octet-stream [\"my file.exe\"]: \"Cat\"\nleaf text/plain: \"there\\n\"\n", EmbeddedFile},
		{"a file by its encoding", "Content-Type: image/png\nContent-Transfer-Encoding: x-uuencode\n\nbegin 644 x.exe\n#0V%T\nend\n",
			"leaf image/png\nleaf application/octet-stream [\"x.exe\"]: \"Cat\"\n", EmbeddedFile},
		{"a file that is none", "Subject: x\n\nbegin 644 of them\nendless\n",
			"leaf text/plain\nleaf application/octet-stream [\"of them\"]\nleaf text/plain: \"less\\n\"\n", EmbeddedFile},
		{"words that look like a file", "Subject: x\n\nbegin with this\nbegin 12 x\n", "leaf text/plain: \"begin with this\\nbegin 12 x\\n\"\n", 0},
		{"a part of a message", "Content-Type: message/partial; id=x; number=1\n\nx", "leaf message/partial: \"x\"\n", PartialMessage},
	} {
		for _, eol := range []string{"\n", "\r\n"} {
			got, anomalies := describeParts(strings.ReplaceAll(c.message, "\n", eol), Primary)
			if got = strings.ReplaceAll(got, `\r`, ""); got != c.want || anomalies != c.anomalies {
				t.Errorf("%s: odd: %s, want %s\n%s want\n%s", c.name, anomalies, c.anomalies, got, c.want)
			}
		}
	}
}

// Names must return every file name that some mail client would use.
func TestAPartHasAllItsNames(t *testing.T) {
	for _, c := range []struct {
		header string
		want   []string
	}{
		{`Content-Disposition: attachment; filename="invoice.pdf"`, []string{"invoice.pdf"}},
		{`Content-Type: application/pdf; name=x.exe`, []string{"x.exe"}},
		{`Content-Type: application/pdf name="x.exe"`, []string{"x.exe"}},
		{`Content-Disposition: attachment; filename="a.pdf"; filename="b.exe"`, []string{"a.pdf", "b.exe"}},
		{`Content-Disposition: attachment; filename*0*=utf-8''%C3%BC; filename*2=".exe"; filename*1="b c"`, []string{"üb c.exe"}},
		{`Content-Disposition: attachment; filename="a.txt"; filename*=iso-8859-1'de'%FC.exe`, []string{"ü.exe", "a.txt"}},
		{`Content-Disposition: attachment; filename="=?utf-8?q?=C3=BC.exe?="`, []string{"ü.exe", "=?utf-8?q?=C3=BC.exe?="}},
		{`Content-Disposition: attachment; filename*0="=?utf-8?q?a."; filename*1="ex=65?="`, []string{"a.exe", "=?utf-8?q?a.ex=65?="}},
		{`Content-Disposition: attachment; filename=my x.exe .txt`, []string{"my x.exe .txt", "my"}},
		{`Content-Disposition: attachment; filename="a.pdf".exe; size=3`, []string{"a.pdf", "a.pdf.exe"}},
		{`Content-Disposition: attachment; filename="a.exe; size=3`, []string{"a.exe"}},
		{`Content-Disposition: attachment; filename="C:\dir\\a\"b.exe"`, []string{`C:\dir\a"b.exe`}},
		{`Content-Disposition: attachment`, nil},
	} {
		if got := Open(strings.NewReader(c.header+"\n\n"), Primary).Next().Names(); !slices.Equal(got, c.want) {
			t.Errorf("%s\n got %q\nwant %q", c.header, got, c.want)
		}
	}
}

// TNEF is detected regardless of the declared type.
func TestWinmailIsKnownByItsContent(t *testing.T) {
	p := Open(strings.NewReader("Content-Type: image/png\nContent-Transfer-Encoding: base64\n\neJ8+IgEC"), Primary).Next()
	if !p.IsTNEF() {
		t.Error("it is not known")
	}
	if content, _ := io.ReadAll(p); string(content) != "\x78\x9f\x3e\x22\x01\x02" {
		t.Errorf("then it reads %q", content)
	}
}

// The history records anomalies by name.
func TestEachAnomalyHasAName(t *testing.T) {
	all := LongText<<1 - 1
	if names := all.Names(); len(names) != len(anomalyNames) || names[len(names)-1] != "long text" || !all.Has(NoCloseDelimiter) {
		t.Errorf("%q", names)
	}
	if got := (NoBoundary | WrongCharset).String(); got != "no boundary, wrong charset" {
		t.Errorf("%q", got)
	}
}

package mailview

import (
	"strings"
	"testing"
)

func TestAttachmentNamesKeepTheirSlashesOnlyForDisplay(t *testing.T) {
	for _, c := range []struct{ sent, shown, saved string }{
		{"Invoice 12/2026.pdf", "Invoice 12/2026.pdf", "Invoice 12_2026.pdf"},
		{"plain.pdf", "", "plain.pdf"},
		{"../../notes.txt", "/../notes.txt", "_.._notes.txt"},
		{`a\\b.txt`, `a\b.txt`, "a_b.txt"},
		{"setup.e/xe", "setup.e/xe", "setup.e_xe"},
		{"setup.exe/. ", "", "part-1.bin"},
	} {
		raw := "Content-Type: application/octet-stream; name=\"" + c.sent + "\"\r\n\r\nx"
		f := read(t, raw).Files[0]
		if _, saved := Attachment(open(raw), f.Part); f.DisplayName != c.shown || f.Name != c.saved || saved != c.saved {
			t.Errorf("%s: listed as %+v, saved as %q", c.sent, f, saved)
		}
	}
}

func TestHasAttachmentReadsOnlyTheStart(t *testing.T) {
	long := strings.Repeat("some text\r\n", MaxAttachmentScanBytes/5)
	for _, c := range []struct {
		subtype, text, second string
		want                  bool
	}{
		{"mixed", "hi", "application/pdf", true},
		{"mixed", long, "application/pdf", true},
		{"mixed", "hi", "text/plain", false},
		{"alternative", long, "text/html", false},
		{"related", "hi", "image/png; name=logo.png\r\nContent-ID: <a>", false},
		{"signed", "hi", "application/pgp-signature", false},
	} {
		r := strings.NewReader("Content-Type: multipart/" + c.subtype + "; boundary=b\r\n\r\n--b\r\n\r\n" + c.text + "\r\n--b\r\nContent-Type: " + c.second + "\r\n\r\nx\r\n--b--\r\n")
		if got := HasAttachment(r); got != c.want || int(r.Size())-r.Len() > MaxAttachmentScanBytes {
			t.Errorf("%s with %s: %t, with %d of %d bytes unread", c.subtype, c.second, got, r.Len(), r.Size())
		}
	}
}

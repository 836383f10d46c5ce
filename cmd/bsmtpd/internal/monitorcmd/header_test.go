package monitorcmd

import (
	"strings"
	"testing"
	"unicode/utf16"
)

func utf16le(text string) string {
	out := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(text)) {
		out = append(out, byte(u), byte(u>>8))
	}
	return string(out)
}

// The same header fields are extracted whatever format a mail client saves the message in.
func TestSavedMessageFormats(t *testing.T) {
	text := "Received: from x\n\tby y\nX-Bsmtpd-Filter: verdict=accept; score=1.0;\n\tkey=1; sig=abc\nFrom: =?utf-8?q?J=C3=B6rg?=\n <jorg@else.example>\n" +
		"Message-ID: <1@else.example>\nDate: Mon, 2 Nov 2026 10:00:00 +0100\n\nX-Bsmtpd-Filter: in the text\n"
	for name, file := range map[string]string{
		"lf": text, "crlf": strings.ReplaceAll(text, "\n", "\r\n"), "mark": "\xef\xbb\xbf" + text, "utf-16": utf16le(strings.ReplaceAll(text, "\n", "\r\n")),
		"mbox": "From jorg@else.example Mon Nov  2 10:00:00 2026\n" + text, "pasted": "\n\r\n" + text,
		"refolded": strings.Replace(text, "1.0;\n\t", "1.0;\n        ", 1), "header alone": text[:strings.Index(text, "\n\n")],
	} {
		msg, err := ReadSavedMessage(strings.NewReader(file))
		got := msg.outer
		if err != nil || len(got.Summary) != 1 || strings.Join(strings.Fields(got.Summary[0]), " ") != "verdict=accept; score=1.0; key=1; sig=abc" ||
			got.MessageID != "<1@else.example>" || !strings.HasSuffix(got.From, "<jorg@else.example>") || got.Date == "" {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	for file, want := range map[string]string{"": "no header", "Hello,\n\nthis is spam\n": "no header", "\xd0\xcf\x11\xe0\xa1": "Outlook"} {
		if _, err := ReadSavedMessage(strings.NewReader(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", file, err)
		}
	}
}

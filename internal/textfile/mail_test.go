package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"unicode/utf16"
)

const letter = "From: Anna <anna@example.net>\r\nSubject: caf\xe9\r\n\r\nHello\r\n"

func wideLetter(order binary.AppendByteOrder, mark bool, text string) string {
	var b []byte
	if mark {
		b = order.AppendUint16(b, 0xfeff)
	}
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestMailIsReadAsPeopleSaveIt(t *testing.T) {
	plain := strings.ReplaceAll(letter, "\xe9", "e")
	unix := strings.ReplaceAll(letter, "\r\n", "\n")
	for name, c := range map[string]struct {
		file string
		want []string
	}{
		"as it came":              {letter, []string{letter}},
		"with the ends of Unix":   {unix, []string{letter}},
		"with empty lines above":  {"\n\n" + unix, []string{letter}},
		"with a mark of UTF-8":    {"\xef\xbb\xbf" + letter, []string{letter}},
		"as Unicode from Windows": {wideLetter(binary.LittleEndian, true, plain), []string{plain}},
		"the other way round":     {wideLetter(binary.BigEndian, false, plain), []string{plain}},
		"with the line of mbox":   {"From anna@example.net Mon Jan  5 08:00:00 2026\n" + unix, []string{letter}},
		"a mailbox": {"From a Mon Jan  5 08:00:00 2026\n" + unix + ">From there\nFrom now on, 12 things\n\nFrom b Mon Jan  5 08:00:00 2026\n" + unix,
			[]string{letter + "From there\r\nFrom now on, 12 things\r\n\r\n", letter}},
		"a letter that quotes one": {letter + "\r\nFrom a Mon Jan  5 08:00:00 2026\r\n>From\r\n", []string{letter + "\r\nFrom a Mon Jan  5 08:00:00 2026\r\n>From\r\n"}},
		"without an end":           {"Subject: x", []string{"Subject: x"}},
	} {
		var got []string
		for text, err := range Mails(strings.NewReader(c.file), 1000) {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			got = append(got, string(text))
		}
		if strings.Join(got, "|") != strings.Join(c.want, "|") {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestWhatIsNoMailIsSaid(t *testing.T) {
	for file, want := range map[string]string{
		"":                         "the file is empty",
		"\n \n":                    "expected a header",
		"Hello Anna,\nsee below\n": "expected a header",
		string(outlook) + "\x00":   "Outlook",
		"PK\x03\x04 and more":      "ZIP archive",
	} {
		n := 0
		for text, err := range Mails(strings.NewReader(file), 1000) {
			if n++; !errors.Is(err, ErrNoMail) || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %q, %v, want %q", file, text, err, want)
			}
		}
		if n != 1 {
			t.Errorf("%q: said %d times", file, n)
		}
	}
	for _, err := range Mails(strings.NewReader("A: b\n"+strings.Repeat("x", 100_000)), 1000) {
		if err == nil || errors.Is(err, ErrNoMail) {
			t.Errorf("a large message: %v", err)
		}
	}
}

func FuzzMails(f *testing.F) {
	f.Add([]byte(letter))
	f.Add([]byte("From a Mon Jan  5 08:00:00 2026\nA: b\n\nFrom b Mon Jan  5 08:00:00 2026\nA: b\n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		for text, err := range Mails(bytes.NewReader(file), 10_000) {
			if err != nil {
				return
			}
			if len(text) == 0 || bytes.Count(text, []byte("\n")) != bytes.Count(text, []byte("\r\n")) {
				t.Fatalf("%q", text)
			}
		}
	})
}

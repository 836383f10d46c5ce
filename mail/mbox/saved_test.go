package mbox

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"
)

const testMessage = "From: Anna <anna@example.net>\r\nSubject: caf\xe9\r\n\r\nHello\r\n"

func utf16Message(order binary.AppendByteOrder, text string) string {
	b := order.AppendUint16(nil, 0xfeff)
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestMessagesReadsSavedFormats(t *testing.T) {
	plain := strings.ReplaceAll(testMessage, "\xe9", "e")
	unix := strings.ReplaceAll(testMessage, "\r\n", "\n")
	const plist = "<?xml version=\"1.0\"?>\n<plist version=\"1.0\"><dict/></plist>\n"
	for name, c := range map[string]struct {
		file string
		want []string
	}{
		"as it came":                 {testMessage, []string{testMessage}},
		"with the ends of Unix":      {unix, []string{testMessage}},
		"with CR line endings":       {strings.ReplaceAll(unix, "\n", "\r"), []string{testMessage}},
		"with CR CR LF line endings": {strings.ReplaceAll(unix, "\n", "\r\r\n"), []string{testMessage}},
		"with empty lines above":     {"\n\n" + unix, []string{testMessage}},
		"with a mark of UTF-8":       {"\xef\xbb\xbf" + testMessage, []string{testMessage}},
		"as Unicode from Windows":    {utf16Message(binary.LittleEndian, plain), []string{plain}},
		"the other way round":        {utf16Message(binary.BigEndian, plain), []string{plain}},
		"with the line of mbox":      {"From anna@example.net Mon Jan  5 08:00:00 2026\n" + unix, []string{testMessage}},
		"a mailbox": {"From a Mon Jan  5 08:00:00 2026\n" + unix + ">From there\nFrom now on, 12 things\n\nFrom b Mon Jan  5 08:00:00 2026\n" + unix,
			[]string{testMessage + "From there\r\nFrom now on, 12 things\r\n", testMessage}},
		"a quoted mbox separator": {testMessage + "\r\nFrom a Mon Jan  5 08:00:00 2026\r\n>From\r\n", []string{testMessage + "\r\nFrom a Mon Jan  5 08:00:00 2026\r\n>From\r\n"}},
		"Apple Mail":              {"53        \n" + unix + plist, []string{testMessage}},
		"Apple Mail, converted":   {"53\r\n" + testMessage + plist, []string{testMessage}},
		"Apple Mail, long":        {"32753\n" + unix + strings.Repeat("x", 32700) + plist, []string{testMessage + strings.Repeat("x", 32700)}},
		"Outlook's title":         {"Microsoft Mail Internet Headers Version 2.0\r\n" + testMessage, []string{testMessage}},
		"without an end":          {"Subject: x", []string{"Subject: x"}},
	} {
		var got []string
		for text, err := range Messages(strings.NewReader(c.file), 100_000) {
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

// The limit applies to each message, and a Content-Length header cannot make the reader buffer the file.
func TestMessagesStreamsAFileBeyondTheLimit(t *testing.T) {
	const count = 1000
	body := "\n\n" + from + "text\n"
	pair := from + "A: b\nContent-Length: " + strconv.Itoa(len(body)-2) + body + "\n" + from + "Content-Length: 99999999\n" + testMessage + "\n"
	want := []string{strings.ReplaceAll("A: b"+body, "\n", "\r\n"), testMessage}
	n := 0
	for text, err := range Messages(strings.NewReader(strings.Repeat(pair, count)), 200) {
		if err != nil || string(text) != want[n%2] {
			t.Fatalf("message %d: %q, %v", n, text, err)
		}
		n++
	}
	if n != 2*count {
		t.Errorf("%d messages, want %d", n, 2*count)
	}
}

func TestMessagesRejectsOtherFiles(t *testing.T) {
	for file, want := range map[string]string{
		"":                         "the file is empty",
		"\n \n":                    "expected a header",
		"Hello Anna,\nsee below\n": "expected a header",
		"\xd0\xcf\x11\xe0\x00":     "Outlook .msg",
		"%PDF-1.4\n":               "save the message itself",
		"42\nis a number\n":        "expected a header",
		"PK\x03\x04 and more":      "ZIP archive",
	} {
		n := 0
		for text, err := range Messages(strings.NewReader(file), 1000) {
			if n++; !errors.Is(err, ErrNotMessage) || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %q, %v, want %q", file, text, err, want)
			}
		}
		if n != 1 {
			t.Errorf("%q: said %d times", file, n)
		}
	}
	for _, err := range Messages(strings.NewReader("A: b\n"+strings.Repeat("x", 100_000)), 1000) {
		if err == nil || errors.Is(err, ErrNotMessage) {
			t.Errorf("a large message: %v", err)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add([]byte(testMessage))
	f.Add([]byte(sampleMbox))
	f.Add([]byte("5\nA: b\n<?xml?><plist/>"))
	f.Add([]byte("From a Mon Jan  5 08:00:00 2026\nA: b\n\nFrom b Mon Jan  5 08:00:00 2026\nA: b\n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		for text, err := range Messages(bytes.NewReader(file), 10_000) {
			if err != nil {
				return
			}
			if len(text) == 0 || bytes.Count(text, []byte("\n")) != bytes.Count(text, []byte("\r\n")) {
				t.Fatalf("%q", text)
			}
		}
	})
}

package mailgen

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

const wrapWidth = 72

// Text builds the human-readable body of a message from catalog entries.
type Text struct {
	Catalog i18n.Catalog
	Body    strings.Builder

	// Values of the placeholders {host}, {arrived}, {id}, {remote} and {account}.
	Host, Arrived, ID, Remote, Account string

	Placeholders []string // further pairs of a placeholder, with its braces, and its value
}

// DisplayTime formats a time for the text of a message.
func DisplayTime(t mail.Time) string {
	return t.Std().UTC().Format("2006-01-02 15:04 UTC")
}

// Sentence returns the named catalog entry with its placeholders replaced. Placeholders within the substituted
// values are not expanded.
func (t *Text) Sentence(name string) (string, error) {
	text, ok := t.Catalog[name]
	if !ok {
		return "", fmt.Errorf("missing notification text %q", name)
	}
	names := append([]string{"{host}", t.Host, "{arrived}", t.Arrived, "{id}", t.ID, "{remote}", t.Remote, "{account}", t.Account}, t.Placeholders...)
	return strings.NewReplacer(names...).Replace(text), nil
}

// Add appends the named catalog entries as one paragraph.
func (t *Text) Add(indent int, names ...string) error {
	var sentences []string
	for _, n := range names {
		s, err := t.Sentence(n)
		if err != nil {
			return err
		}
		sentences = append(sentences, s)
	}
	t.Paragraph(indent, strings.Join(sentences, " "))
	return nil
}

// maxUnwrappedBytes bounds a line that is not wrapped: RFC 5322 section 2.1.1 allows 998 characters.
const maxUnwrappedBytes = 900

// Paragraph adds text as an indented, wrapped paragraph. SPF records are not wrapped.
func (t *Text) Paragraph(indent int, text string) { //textmatch: layout
	margin := strings.Repeat(" ", indent)
	if before, record, found := strings.Cut(text, "v=spf1 "); found && before != "" && len(text) > wrapWidth-indent && len(record) < maxUnwrappedBytes {
		t.Paragraph(indent, before) // readers copy the record, and a partial one would be harmful
		t.Body.WriteString(margin + "v=spf1 " + record + crlf)
		return
	}
	for _, line := range Wrap(text, wrapWidth-indent, wrapWidth-indent) {
		t.Body.WriteString(margin + line + crlf)
	}
}

// BlankLine adds an empty line.
func (t *Text) BlankLine() { t.Body.WriteString(crlf) }

// Wrap breaks text at spaces into lines of at most width bytes. A longer word gets its own line, and is split at a
// character boundary if it exceeds maxWord bytes.
func Wrap(text string, width, maxWord int) []string {
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		for len(word) > maxWord {
			cut := maxWord
			for cut > 1 && word[cut]&0xc0 == 0x80 {
				cut--
			}
			if line != "" {
				lines, line = append(lines, line), ""
			}
			lines, word = append(lines, word[:cut]), word[cut:]
		}
		switch {
		case line == "":
			line = word
		case len(line)+1+len(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, line), word
		}
	}
	if line != "" {
		lines = append(lines, line)
	}
	return lines
}

// Printable sanitizes untrusted text. The result is one line of valid UTF-8, or of ASCII unless allowUTF8 is set.
// It has no control or format characters, which could break a header or reverse the text direction.
func Printable(s string, allowUTF8 bool) string {
	clean := strings.Map(func(r rune) rune {
		switch {
		case r == '\t' || r == '\r' || r == '\n':
			return ' '
		case r == utf8.RuneError || !unicode.IsPrint(r) || r >= 0x80 && !allowUTF8:
			return '?'
		}
		return r
	}, s)
	return strings.TrimSpace(clean)
}

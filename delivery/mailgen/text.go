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

// Text is the part that people read.
type Text struct {
	Catalog i18n.Catalog
	Body    strings.Builder

	// What the sentences may name, in braces.
	Host, Arrived, ID, Remote, Account string

	Placeholders []string // other names, each with its brackets, and what they stand for
}

// DisplayTime formats a time for the text of a message.
func DisplayTime(t mail.Time) string {
	return t.Std().UTC().Format("2006-01-02 15:04 UTC")
}

// Sentence fills one in. What it puts there is not looked at again.
func (t *Text) Sentence(name string) (string, error) {
	text, ok := t.Catalog[name]
	if !ok {
		return "", fmt.Errorf("missing notification text %q", name)
	}
	names := append([]string{"{host}", t.Host, "{arrived}", t.Arrived, "{id}", t.ID, "{remote}", t.Remote, "{account}", t.Account}, t.Placeholders...)
	return strings.NewReplacer(names...).Replace(text), nil
}

// Add adds sentences as one paragraph.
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
func (t *Text) Paragraph(indent int, text string) {
	margin := strings.Repeat(" ", indent)
	if before, record, found := strings.Cut(text, "v=spf1 "); found && before != "" && len(text) > wrapWidth-indent && len(record) < maxUnwrappedBytes {
		t.Paragraph(indent, before) // a record is copied, and half of it does harm
		t.Body.WriteString(margin + "v=spf1 " + record + crlf)
		return
	}
	for _, line := range Wrap(text, wrapWidth-indent, wrapWidth-indent) {
		t.Body.WriteString(margin + line + crlf)
	}
}

// BlankLine adds an empty line.
func (t *Text) BlankLine() { t.Body.WriteString(crlf) }

// Wrap breaks text at spaces into lines of at most width bytes. A longer word has
// a line of its own, and is cut, at a character, where it is longer than cutAt.
func Wrap(text string, width, maxWord int) []string {
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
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

// Printable makes a text of strangers harmless: one line, no control or format
// characters (which could break a header or turn a reader's line around), valid
// UTF-8, and ASCII unless utf8ok.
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

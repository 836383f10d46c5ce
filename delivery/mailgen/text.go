package mailgen

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

const letterWidth = 72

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
func (l *Text) Sentence(name string) (string, error) {
	text, ok := l.Catalog[name]
	if !ok {
		return "", fmt.Errorf("missing notification text %q", name)
	}
	names := append([]string{"{host}", l.Host, "{arrived}", l.Arrived, "{id}", l.ID, "{remote}", l.Remote, "{account}", l.Account}, l.Placeholders...)
	return strings.NewReplacer(names...).Replace(text), nil
}

// Add adds sentences as one paragraph.
func (l *Text) Add(indent int, names ...string) error {
	var all []string
	for _, n := range names {
		s, err := l.Sentence(n)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	l.Paragraph(indent, strings.Join(all, " "))
	return nil
}

// maxRecord bounds a line that is not wrapped: RFC 5322 section 2.1.1 allows 998 characters.
const maxRecord = 900

// Paragraph adds text as an indented, wrapped paragraph. SPF records are not wrapped.
func (l *Text) Paragraph(indent int, text string) {
	margin := strings.Repeat(" ", indent)
	if before, record, is := strings.Cut(text, "v=spf1 "); is && before != "" && len(text) > letterWidth-indent && len(record) < maxRecord {
		l.Paragraph(indent, before) // a record is copied, and half of it does harm
		l.Body.WriteString(margin + "v=spf1 " + record + crlf)
		return
	}
	for _, line := range Wrap(text, letterWidth-indent, letterWidth-indent) {
		l.Body.WriteString(margin + line + crlf)
	}
}

// BlankLine adds an empty line.
func (l *Text) BlankLine() { l.Body.WriteString(crlf) }

// Wrap breaks text at spaces into lines of at most width bytes. A longer word has
// a line of its own, and is cut, at a character, where it is longer than cutAt.
func Wrap(text string, width, cutAt int) []string {
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
		for len(word) > cutAt {
			cut := cutAt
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
func Printable(s string, utf8ok bool) string {
	clean := strings.Map(func(r rune) rune {
		switch {
		case r == '\t' || r == '\r' || r == '\n':
			return ' '
		case r == utf8.RuneError || !unicode.IsPrint(r) || r >= 0x80 && !utf8ok:
			return '?'
		}
		return r
	}, s)
	return strings.TrimSpace(clean)
}

package mailgen

import (
	"fmt"
	"strings"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

const wrapWidth = 72

// Text builds the human-readable body of a message from catalog entries. Check Err once it is complete.
type Text struct {
	Catalog i18n.Catalog
	Values  map[string]string // of the placeholders, by their names without braces; must not be nil
	Body    strings.Builder
	Err     error // reports the first entry that was missing from Catalog
}

// NewText returns an empty Text in which the placeholder {host} is hostname.
func NewText(catalog i18n.Catalog, hostname string) *Text {
	return &Text{Catalog: catalog, Values: map[string]string{"host": hostname}}
}

// Set sets the placeholder {name} to a value, which may be untrusted; see Printable.
func (t *Text) Set(name, value string) { t.Values[name] = Printable(value, true) }

// DisplayTime formats a time for the text of a message.
func DisplayTime(t mail.Time) string {
	return t.Std().UTC().Format("2006-01-02 15:04 UTC")
}

// Sentence returns the named catalog entry with its placeholders replaced. Placeholders within the substituted
// values are not expanded.
func (t *Text) Sentence(name string) string {
	text, ok := t.Catalog[name]
	if !ok && t.Err == nil {
		t.Err = fmt.Errorf("missing notification text %q", name)
	}
	var pairs []string
	for placeholder, value := range t.Values {
		pairs = append(pairs, "{"+placeholder+"}", value)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// Add appends the named catalog entries as one paragraph, without a blank line before it.
func (t *Text) Add(indent int, names ...string) {
	var sentences []string
	for _, name := range names {
		sentences = append(sentences, t.Sentence(name))
	}
	t.Paragraph(indent, strings.Join(sentences, " "))
}

// Section appends the named catalog entries as one paragraph, after a blank line unless it is the first.
func (t *Text) Section(names ...string) {
	if t.Body.Len() > 0 {
		t.BlankLine()
	}
	t.Add(0, names...)
}

// Sections appends each named catalog entry as a Section.
func (t *Text) Sections(names ...string) {
	for _, name := range names {
		t.Section(name)
	}
}

// Quote appends a blank line, and then each line of untrusted text as an indented paragraph.
func (t *Text) Quote(lines ...string) {
	t.BlankLine()
	for _, line := range lines {
		t.Paragraph(4, Printable(line, true))
	}
}

// Line appends a line without wrapping it. It is for URLs, commands and other text that readers copy.
func (t *Text) Line(text string) { t.Body.WriteString(text + crlf) }

// Link appends a URL after a blank line.
func (t *Text) Link(url string) { t.Line(crlf + url) }

// maxUnwrappedBytes bounds a line that is not wrapped: RFC 5322 section 2.1.1 allows 998 characters.
const maxUnwrappedBytes = 900

// Paragraph adds text as an indented, wrapped paragraph. SPF records are not wrapped.
func (t *Text) Paragraph(indent int, text string) { //textmatch: layout
	margin := strings.Repeat(" ", indent)
	if before, record, found := strings.Cut(text, "v=spf1 "); found && before != "" && len(text) > wrapWidth-indent && len(record) < maxUnwrappedBytes {
		t.Paragraph(indent, before) // readers copy the record, and a partial one would be harmful
		t.Line(margin + "v=spf1 " + record)
		return
	}
	for _, line := range Wrap(text, wrapWidth-indent, wrapWidth-indent) {
		t.Line(margin + line)
	}
}

// BlankLine adds an empty line.
func (t *Text) BlankLine() { t.Line("") }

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
	s = mail.PrintableLine(s)
	if !allowUTF8 {
		s = mail.PrintableASCII(s)
	}
	return strings.TrimSpace(s)
}

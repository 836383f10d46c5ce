package output

import (
	"bytes"
	"io"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail"
)

// TextWidth is the column at which text is wrapped, unless the terminal is narrower.
const TextWidth = 100

// Wrap breaks text at spaces into lines of at most width characters. Longer words are not split. Neither are bsmtpd
// command lines and quoted commands after "run", so that they can be copied.
func Wrap(text string, width int) []string { //textmatch: layout
	var lines []string
	line := ""
	words := strings.Fields(text)
	for i := 0; i < len(words); i++ {
		word := words[i]
		if strings.Trim(word, `"(`) == "bsmtpd" || strings.HasPrefix(word, `"`) && i > 0 && words[i-1] == "run" {
			for i+1 < len(words) && !strings.ContainsAny(word[len(word)-1:], `");,`) && !strings.HasSuffix(word, `".`) {
				i++
				word += " " + words[i]
			}
		}
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, line), word
		}
	}
	return append(lines, line)
}

// Sanitize replaces line breaks and tabs with spaces and other unprintable characters with "?", so that untrusted
// text cannot move the cursor or hide output.
func Sanitize(s string) string { return mail.PrintableLine(s) }

// SafeWriter filters untrusted data for a terminal. It keeps newlines and tabs, drops carriage returns, and
// replaces other control characters with "?".
type SafeWriter struct{ W io.Writer }

// Write implements io.Writer.
func (w SafeWriter) Write(b []byte) (int, error) {
	safe := bytes.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return r
		case r == '\r':
			return -1
		case r < ' ' || r == 0x7f || 0x80 <= r && r < 0xa0:
			return '?'
		}
		return r
	}, b)
	if _, err := w.W.Write(safe); err != nil {
		return 0, err
	}
	return len(b), nil
}

package textfile

import (
	"bufio"
	"errors"
	"io"
	"iter"
	"strings"
)

// Line is a line of a list or lookup table.
type Line struct {
	Number int
	Text   string // without surrounding white space
	Raw    string // as written, without the line ending

	// Indented is true if the line is indented further than the line that began the current entry.
	// In a Postfix table such a line continues that entry; see postmap(1).
	Indented bool
}

// Lines returns the lines of text that are neither empty nor # comments. The text must come from NewDecoder. A read
// error, or a line of more than maxBytes, ends the sequence with a fatal *Error.
func Lines(text io.Reader, maxBytes int) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		scanner := bufio.NewScanner(text)
		scanner.Buffer(nil, maxBytes)
		number, margin := 0, maxBytes
		for scanner.Scan() && scanner.Err() == nil { // after a read error the last line may be incomplete
			number++
			line := Line{Number: number, Raw: scanner.Text()}
			if line.Text = Trim(line.Raw); line.Text == "" || line.Text[0] == '#' {
				continue
			}
			indent := len(line.Raw) - len(strings.TrimLeft(line.Raw, " \t"))
			line.Indented, margin = indent > margin, min(indent, margin)
			if !yield(line, nil) {
				return
			}
		}
		err := scanner.Err()
		if errors.Is(err, bufio.ErrTooLong) {
			err = &TooLongError{What: "line", Limit: maxBytes}
		}
		if err != nil {
			yield(Line{}, &Error{Line: number + 1, Err: err, Fatal: true})
		}
	}
}

// IsLDIF reports whether a file that begins with this text is LDIF (RFC 2849).
func IsLDIF(prefix string) bool {
	for line := range strings.Lines(prefix) {
		if line = strings.ToLower(line); Trim(line) != "" && line[0] != '#' && line[0] != ' ' {
			return strings.HasPrefix(line, "dn:") || strings.ReplaceAll(Trim(line), " ", "") == "version:1"
		}
	}
	return false
}

// IsAccessAction reports whether a word is an action of access(5) other than OK.
func IsAccessAction(word string) bool {
	switch strings.ToUpper(word) {
	case "REJECT", "DEFER", "DEFER_IF_REJECT", "DEFER_IF_PERMIT", "BCC", "DISCARD", "DUNNO", "FILTER", "HOLD", "PREPEND", "REDIRECT", "INFO", "WARN":
		return true
	}
	return len(word) == 3 && (word[0] == '4' || word[0] == '5') && strings.Trim(word, "0123456789") == ""
}

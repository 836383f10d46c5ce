package vba

import (
	"iter"
	"strings"
)

// Line is a logical line of source code, joined with its continuation lines and converted to lower case.
type Line struct {
	Code    string // the code without comments, with each string literal replaced by ""
	Strings string // the contents of the string literals, each followed by a space
}

// maxLine is the length at which a line is split. It is far more than VBA allows.
const maxLine = 64 << 10

// Lines returns an iterator over the logical lines of a module, skipping blank lines and comments.
func Lines(text string) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		var continued []byte // preceding lines that ended with a continuation mark
		for len(text) > 0 {
			var line string
			if line, text = cutLine(text); line == "" && len(continued) == 0 {
				continue
			}
			trimmed := strings.TrimRight(line, " \t")
			if (strings.HasSuffix(trimmed, " _") || strings.HasSuffix(trimmed, "\t_")) && len(continued) < maxLine && text != "" {
				continued = append(continued, trimmed[:len(trimmed)-1]...)
				continue
			}
			if len(continued) > 0 {
				line, continued = string(append(continued, line...)), continued[:0]
			}
			if l := parseLine(line); l.Code != "" && !yield(l) {
				return
			}
		}
	}
}

// cutLine splits text after its first line, which ends with CR, LF or CRLF.
func cutLine(text string) (line, rest string) {
	for i := range min(len(text), maxLine) {
		switch {
		case text[i] == '\r' && i+1 < len(text) && text[i+1] == '\n':
			return text[:i], text[i+2:]
		case text[i] == '\r' || text[i] == '\n':
			return text[:i], text[i+1:]
		}
	}
	i := min(len(text), maxLine)
	return text[:i], text[i:]
}

func parseLine(text string) Line {
	text = toLowerASCII(strings.Trim(text, " \t\x00"))
	if !strings.ContainsAny(text, `"'`) && !strings.Contains(text, "rem") {
		return Line{Code: text}
	}
	var code, quoted strings.Builder
	for atStatementStart := true; text != ""; {
		if text[0] == '\'' || atStatementStart && isRemark(text) {
			break
		}
		if text[0] != '"' {
			atStatementStart = text[0] == ':' || atStatementStart && text[0] == ' '
			code.WriteByte(text[0])
			text = text[1:]
			continue
		}
		end := strings.IndexByte(text[1:], '"')
		if end < 0 {
			end = len(text) - 1
		}
		quoted.WriteString(text[1 : 1+end])
		quoted.WriteByte(' ')
		code.WriteString(`""`)
		text = text[min(len(text), end+2):]
	}
	return Line{strings.TrimRight(code.String(), " \t"), quoted.String()}
}

func isRemark(text string) bool {
	rest, ok := strings.CutPrefix(text, "rem")
	return ok && (rest == "" || rest[0] == ' ' || rest[0] == '\t')
}

// toLowerASCII converts only ASCII characters to lower case, because the code page of the others is unknown.
func toLowerASCII(text string) string {
	for i := range len(text) {
		if text[i] >= 'A' && text[i] <= 'Z' {
			out := []byte(text)
			for ; i < len(out); i++ {
				if out[i] >= 'A' && out[i] <= 'Z' {
					out[i] += 'a' - 'A'
				}
			}
			return string(out)
		}
	}
	return text
}

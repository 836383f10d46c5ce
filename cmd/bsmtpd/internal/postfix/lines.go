package postfix

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/idn"
)

// Limits on a configuration file or table.
const (
	maxFileBytes = 256 << 20
	maxLineBytes = 4 << 20
)

// logicalLine is a line with its continuation lines.
type logicalLine struct {
	number int
	text   string
	parts  []textfile.Line // nil if there are no continuation lines
}

// readLines returns the logical lines of a file, without comments and empty lines.
func readLines(files host.FS, name string) ([]logicalLine, error) {
	if info, err := files.Stat(name); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	} else if info.Size() > maxFileBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxFileBytes>>20)
	}
	file, err := files.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var lines []logicalLine
	var previous textfile.Line
	for l, err := range textfile.Lines(textfile.NewDecoder(io.LimitReader(file, maxFileBytes)), maxLineBytes) {
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
			return nil, fmt.Errorf("%s: %w", Position{name, lineErr.Line}, lineErr.Err)
		}
		if strings.Contains(l.Text, "\x00") {
			return nil, fmt.Errorf("%s is not a text file", name)
		}
		if !l.Indented {
			lines, previous = append(lines, logicalLine{number: l.Number, text: l.Text}), l
			continue
		}
		last := &lines[len(lines)-1]
		if last.parts == nil {
			last.parts = []textfile.Line{previous}
		}
		last.parts = append(last.parts, l)
	}
	for i := range lines {
		lines[i].join()
	}
	return lines, nil
}

func (l *logicalLine) join() {
	if l.parts == nil {
		return
	}
	texts := make([]string, len(l.parts))
	for i, part := range l.parts {
		texts[i] = part.Text
	}
	l.text = strings.Join(texts, " ")
}

// wordLines returns the number of the first physical line that contains each word.
func (l *logicalLine) wordLines() map[string]int {
	if l.parts == nil {
		return nil
	}
	words := map[string]int{}
	for _, part := range l.parts {
		for _, word := range SplitList(part.Text) {
			if words[word] == 0 {
				words[word] = part.Number
			}
		}
	}
	return words
}

// SplitList splits a value at commas and white space, except within braces or double quotes. A word that starts
// with # ends the list, because it was meant as a comment.
func SplitList(s string) []string {
	var words []string
	start, depth, quoted := -1, 0, false
	for i := 0; i <= len(s); i++ {
		if i == len(s) || depth == 0 && !quoted && strings.IndexByte(", \t", s[i]) >= 0 {
			if start >= 0 {
				words, start = append(words, s[start:i]), -1
			}
			continue
		}
		if start < 0 {
			if s[i] == '#' {
				break
			}
			start = i
		}
		switch {
		case s[i] == '"' && depth == 0:
			quoted = !quoted
		case s[i] == '{' && !quoted:
			depth++
		case s[i] == '}' && depth > 0:
			depth--
		}
	}
	return words
}

// Normalize returns the form in which lookup keys are compared: lower case, with the domain in ASCII and without a
// trailing dot.
func Normalize(key string) string {
	key = strings.TrimSuffix(strings.ToLower(key), ".")
	domain := strings.TrimPrefix(key[strings.LastIndexByte(key, '@')+1:], ".")
	return key[:len(key)-len(domain)] + idn.ToASCII(domain)
}

// SplitAddress returns the local part and the domain of an address. ok is false if it has no @.
func SplitAddress(address string) (local, domain string, ok bool) {
	i := strings.LastIndexByte(address, '@')
	if i < 0 {
		return address, "", false
	}
	return address[:i], address[i+1:], true
}

// Parents returns the parent domains of a domain, nearest first.
func Parents(domain string) []string {
	var parents []string
	for {
		_, parent, ok := strings.Cut(domain, ".")
		if !ok {
			return parents
		}
		parents, domain = append(parents, parent), parent
	}
}

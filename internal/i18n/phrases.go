// Package i18n reads the sentences that people get to see in their language: in letters, in advice
// and on pages. A language is a file with lines "name: sentence", in which {words} in braces are
// filled in; empty lines and those that begin with "#" are for the reader.
package i18n

import (
	"fmt"
	"strings"
)

// Book has the sentences of a language by name.
type Book map[string]string

// Parse reads a file of the program itself, and panics at a line that is no sentence or a second one
// of its name.
func Parse(text string) Book {
	out := Book{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, sentence, ok := strings.Cut(line, ": ")
		if _, again := out[name]; !ok || again {
			panic(fmt.Sprintf("phrases: malformed line or duplicate key: %q", line))
		}
		out[name] = sentence
	}
	return out
}

// Say fills a sentence in. with are names and what stands for them; what is put in is not looked at
// again. Where count is one of the names, NAME-one or NAME-many may stand for NAME. false: there is no
// such sentence.
func (b Book) Say(name string, with ...string) (string, bool) {
	fill := make([]string, 0, len(with))
	for i := 0; i+1 < len(with); i += 2 {
		fill = append(fill, "{"+with[i]+"}", with[i+1])
		if with[i] != "count" {
			continue
		}
		number := "-many"
		if with[i+1] == "1" {
			number = "-one"
		}
		if _, ok := b[name+number]; ok {
			name += number
		}
	}
	text, ok := b[name]
	return strings.NewReplacer(fill...).Replace(text), ok
}

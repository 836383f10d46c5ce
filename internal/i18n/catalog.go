// Package i18n reads the sentences that people get to see in their language: in letters, in advice
// and on pages. A language is a file with lines "name: sentence", in which {words} in braces are
// filled in; empty lines and those that begin with "#" are for the reader.
package i18n

import (
	"fmt"
	"strings"
)

// Catalog has the sentences of a language by name.
type Catalog map[string]string

// Parse reads a file of the program itself, and panics at a line that is no sentence or a second one
// of its name.
func Parse(text string) Catalog {
	out := Catalog{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		key, message, ok := strings.Cut(line, ": ")
		if _, duplicate := out[key]; !ok || duplicate {
			panic(fmt.Sprintf("phrases: malformed line or duplicate key: %q", line))
		}
		out[key] = message
	}
	return out
}

// Translate fills a sentence in. with are names and what stands for them; what is put in is not looked at
// again. Where count is one of the names, NAME-one or NAME-many may stand for NAME. false: there is no
// such sentence.
func (c Catalog) Translate(key string, args ...string) (string, bool) {
	replacements := make([]string, 0, len(args))
	for i := 0; i+1 < len(args); i += 2 {
		replacements = append(replacements, "{"+args[i]+"}", args[i+1])
		if args[i] != "count" {
			continue
		}
		pluralSuffix := "-many"
		if args[i+1] == "1" {
			pluralSuffix = "-one"
		}
		if _, ok := c[key+pluralSuffix]; ok {
			key += pluralSuffix
		}
	}
	text, ok := c[key]
	return strings.NewReplacer(replacements...).Replace(text), ok
}

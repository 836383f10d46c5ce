// Package i18n provides translated text for notices, advice and the portal. The [Catalog] of a language is parsed
// from a file of "key: message" lines, in which {names} in braces are placeholders. Empty lines and lines that
// begin with "#" are ignored.
package i18n

import (
	"fmt"
	"strings"
)

// Catalog maps keys to the message templates of one language.
type Catalog map[string]string

// Parse parses a catalog file that is built into the program. It panics on a malformed line or a duplicate key.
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

// Translate returns the message for key with its placeholders replaced, and reports whether the message exists.
// args holds alternating names and values. Substituted values are not expanded again. If one name is "count", the
// key with the suffix -one or -many is used instead, if it exists.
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

// Package i18n provides translated text for notices, advice and the portal. The [Catalog] of a language is parsed
// from a file of "key: message" lines. Empty lines and lines that begin with "#" are ignored. In a message:
//
//	{name}      is replaced by the argument with that name
//	{@key}      is replaced by the message for that key, with the same arguments
//	[ to {x}]   is omitted if one of its placeholders is empty or has no argument
//
// Keys may form a hierarchy: a catalog that lacks a/b or a/b.do uses a or a.do instead.
package i18n

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Catalog maps keys to the message templates of one language.
type Catalog map[string]string

// Text is a message that has not been put into a language yet. The zero Text is empty in every language.
type Text struct {
	Key  string
	Args []any // alternating names and values
}

// T returns the Text with a key and arguments.
func T(key string, args ...any) Text { return Text{Key: key, Args: args} }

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

// Render returns t in the catalog's language, or "" if the catalog lacks its key.
func (c Catalog) Render(t Text) string {
	text, _ := c.Translate(t.Key, t.Args...)
	return text
}

var placeholder = regexp.MustCompile(`\{[^{}]+\}`)

// placeholderOrOption also matches an optional part of a message.
var placeholderOrOption = regexp.MustCompile(`\{[^{}]+\}|\[[^\]]*\{[^\]]*\]`)

// Translate returns the message for key with its placeholders replaced, and reports whether the message exists.
// args holds alternating names and values, and the first value for a name applies. Substituted values are not
// expanded again. If one name is "count", the key with the suffix -one or -many is used instead, if it exists.
func (c Catalog) Translate(key string, args ...any) (string, bool) {
	text, ok := c.message(key, args)
	return placeholderOrOption.ReplaceAllStringFunc(text, func(part string) string {
		if part[0] == '[' {
			return c.fillOption(part[1:len(part)-1], args)
		}
		return c.fill(part, args)
	}), ok
}

// message returns the template for a key, or for its nearest parent that has one.
func (c Catalog) message(key string, args []any) (string, bool) {
	if count, ok := lookup(args, "count"); ok {
		pluralSuffix := "-many"
		if fmt.Sprint(count) == "1" {
			pluralSuffix = "-one"
		}
		if text, ok := c[key+pluralSuffix]; ok {
			return text, true
		}
	}
	text, ok := c[key]
	if !ok && strings.Contains(key, "/") {
		return c.message(path.Dir(key)+path.Ext(key), args)
	}
	return text, ok
}

// fillOption returns an optional part with its placeholders replaced, or "" if one of them is empty.
func (c Catalog) fillOption(part string, args []any) string {
	isComplete := true
	part = placeholder.ReplaceAllStringFunc(part, func(p string) string {
		value := c.fill(p, args)
		isComplete = isComplete && value != "" && value != p
		return value
	})
	if !isComplete {
		return ""
	}
	return part
}

// fill returns the text for a placeholder, or the placeholder itself if it has no argument. A Text, a list of them and
// a duration are translated, nil is empty, and any other value is formatted as by fmt.Sprint. A Text inherits args.
func (c Catalog) fill(p string, args []any) string {
	name := p[1 : len(p)-1]
	if key, isReference := strings.CutPrefix(name, "@"); isReference {
		return c.Render(T(key, args...))
	}
	value, ok := lookup(args, name)
	if !ok {
		return p
	}
	switch v := value.(type) {
	case nil:
		return ""
	case Text:
		return c.Render(T(v.Key, slices.Concat(v.Args, args)...))
	case []Text:
		var parts []string
		for _, t := range v {
			parts = append(parts, c.Render(t))
		}
		return strings.Join(parts, "; ")
	case time.Duration:
		return c.Render(Age(v))
	}
	return fmt.Sprint(value)
}

func lookup(args []any, name string) (value any, found bool) {
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == name {
			return args[i+1], true
		}
	}
	return nil, false
}

// Age returns a duration in a single unit. Its key is seconds, minutes, hours or days, and its argument is n.
func Age(d time.Duration) Text {
	switch {
	case d < 2*time.Minute:
		return T("seconds", "n", max(0, int(d.Seconds())))
	case d < 2*time.Hour:
		return T("minutes", "n", int(d.Minutes()))
	case d < 48*time.Hour:
		return T("hours", "n", int(d.Hours()))
	}
	return T("days", "n", int(d.Hours()/24))
}

// If returns value if present is true, and otherwise an argument that is empty.
func If(present bool, value any) any {
	if present {
		return value
	}
	return nil
}

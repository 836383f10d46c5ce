package postfix

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Limits on expanding parameters. Without them, a few lines that refer to each other could fill the memory.
const (
	maxNesting       = 100
	maxExpandedBytes = 4 << 20 // for all references together
)

// Value returns a parameter's value, or its default, with references to other parameters expanded. See Err.
func (c *Config) Value(name string) string { return c.value(name, 0) }

func (c *Config) value(name string, depth int) string {
	if v, ok := c.expanded[name]; ok || c.err != nil {
		return v
	}
	v, err := "", errors.New("the parameter refers to itself")
	if !c.expanding[name] {
		c.expanding[name] = true
		v, err = c.expand(c.assignment(name).value, depth+1)
	}
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("%s: %s: %w", c.Position(name), name, err)
	}
	c.expanded[name] = strings.TrimSpace(v)
	return c.expanded[name]
}

// expand replaces $name, $(name), ${name} and the conditional forms of postconf(5).
func (c *Config) expand(s string, depth int) (string, error) {
	if depth > maxNesting {
		return "", fmt.Errorf("references are nested more than %d deep", maxNesting)
	}
	var out strings.Builder
	for {
		literal, rest, found := strings.Cut(s, "$")
		if out.WriteString(literal); !found {
			return out.String(), nil
		}
		var value string
		var err error
		switch {
		case strings.HasPrefix(rest, "$"):
			value, s = "$", rest[1:]
		case strings.HasPrefix(rest, "{"), strings.HasPrefix(rest, "("):
			var inner string
			if inner, s, err = cutGroup(rest); err == nil {
				value, err = c.evaluate(strings.TrimSpace(inner), depth+1)
			}
		default:
			var name string
			if name, s = cutName(rest); name == "" {
				value = "$"
			} else {
				value = c.value(name, depth)
			}
		}
		if c.expandedBytes += len(value); c.expandedBytes > maxExpandedBytes {
			err = fmt.Errorf("the expanded parameters exceed %d MiB", maxExpandedBytes>>20)
		}
		if err != nil {
			return "", err
		}
		out.WriteString(value)
	}
}

// cutName splits s after the parameter name at its start.
func cutName(s string) (name, rest string) {
	rest = strings.TrimLeft(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")
	return s[:len(s)-len(rest)], rest
}

// cutGroup returns the text within the braces or parentheses that open s, and the text after them.
func cutGroup(s string) (inner, rest string, err error) {
	open, closing := byte('{'), byte('}')
	if strings.HasPrefix(s, "(") {
		open, closing = '(', ')'
	}
	depth := 0
	for i := 0; i < len(s) && s[0] == open; i++ {
		switch s[i] {
		case open:
			depth++
		case closing:
			if depth--; depth == 0 {
				return s[1:i], s[i+1:], nil
			}
		}
	}
	return "", "", fmt.Errorf("expected text between %c and %c", open, closing)
}

// evaluate expands the text within ${...}.
func (c *Config) evaluate(s string, depth int) (string, error) {
	var holds bool
	if strings.HasPrefix(s, "{") {
		var err error
		if holds, s, err = c.compare(s, depth); err != nil {
			return "", err
		}
	} else {
		name, rest := cutName(s)
		value := c.value(name, depth)
		if rest == "" {
			return value, nil
		}
		holds, s = value != "", rest
	}
	if s = strings.TrimSpace(s); s == "" || s[0] != '?' && s[0] != ':' {
		return "", errors.New("expected ? or : after the condition")
	}
	first, second := s[1:], ""
	if braced := strings.TrimSpace(first); strings.HasPrefix(braced, "{") {
		var rest string
		var err error
		first, rest, err = cutGroup(braced)
		if second = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(rest), ":")); strings.HasPrefix(second, "{") {
			second, _, err = cutGroup(second)
		}
		if err != nil {
			return "", err
		}
	}
	if holds == (s[0] == '?') {
		return c.expand(first, depth)
	}
	return c.expand(second, depth)
}

// compare evaluates "{a} OPERATOR {b}" at the start of s, and returns the text after it.
func (c *Config) compare(s string, depth int) (holds bool, rest string, err error) {
	a, rest, err := cutGroup(s)
	if err != nil {
		return false, "", err
	}
	operator, rest, _ := strings.Cut(rest, "{")
	b, rest, err := cutGroup("{" + rest)
	if err == nil {
		a, err = c.expand(a, depth)
	}
	if err == nil {
		b, err = c.expand(b, depth)
	}
	if err != nil {
		return false, "", err
	}
	order := cmp.Compare(a, b)
	if x, y := numbers(a), numbers(b); x != nil && y != nil {
		order = slices.Compare(x, y)
	}
	holds, known := map[string]bool{"==": order == 0, "!=": order != 0, "<": order < 0, "<=": order <= 0, ">": order > 0, ">=": order >= 0}[strings.TrimSuffix(strings.TrimSpace(operator), "level")]
	if !known {
		return false, "", errors.New("unknown comparison operator")
	}
	return holds, rest, nil
}

// numbers parses a number or a compatibility level such as 3.6. It returns nil for other text.
func numbers(s string) []int {
	var out []int
	for part := range strings.SplitSeq(strings.TrimSpace(s), ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			return nil
		}
		out = append(out, n)
	}
	return out
}

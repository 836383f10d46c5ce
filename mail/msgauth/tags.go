package msgauth

import (
	"errors"
	"strings"
)

// tags is a "name=value; name=value" list, as used in signatures and key records (RFC 6376 section 3.2).
type tags []tag

type tag struct{ name, value string }

const whitespace = " \t\r\n"

// parseTags parses a tag list strictly: any error invalidates the whole list.
func parseTags(s string) (tags, error) { return parseTagList(s, false) }

// parseTagList parses a tag list, skipping empty elements if allowEmpty is set.
func parseTagList(s string, allowEmpty bool) (tags, error) {
	list := make(tags, 0, 12)
	s = strings.TrimRight(s, whitespace)
	s = strings.TrimSuffix(s, ";")
	for part := range strings.SplitSeq(s, ";") {
		name, value, ok := strings.Cut(part, "=")
		name, value = strings.Trim(name, whitespace), strings.Trim(value, whitespace)
		if allowEmpty && !ok && name == "" {
			continue
		}
		if !ok || !isTagName(name) {
			return nil, errors.New("invalid tag list")
		}
		if _, duplicate := list.find(name); duplicate {
			return nil, errors.New("duplicate tag")
		}
		if len(list) == maxTags {
			return nil, errors.New("too many tags")
		}
		list = append(list, tag{name, value})
	}
	return list, nil
}

const maxTags = 50

func isTagName(s string) bool {
	for i := range len(s) {
		c := lower(s[i])
		if ('a' > c || c > 'z') && (i == 0 || c != '_' && ('0' > c || c > '9')) {
			return false
		}
	}
	return s != ""
}

func (t tags) find(name string) (string, bool) {
	for _, tag := range t {
		if tag.name == name {
			return tag.value, true
		}
	}
	return "", false
}

func (t tags) get(name string) string {
	v, _ := t.find(name)
	return v
}

// stripSpace removes all folding white space from s.
func stripSpace(s string) string {
	if !strings.ContainsAny(s, whitespace) {
		return s
	}
	var out strings.Builder
	out.Grow(len(s))
	for i := range len(s) {
		if c := s[i]; c > ' ' || strings.IndexByte(whitespace, c) < 0 {
			out.WriteByte(c)
		}
	}
	return out.String()
}

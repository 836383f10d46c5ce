package msgauth

import (
	"errors"
	"strings"
)

// tags is a list "name=value; name=value" of RFC 6376 section 3.2, as signatures and keys
// have it.
type tags []tag

type tag struct{ name, value string }

const blanks = " \t\r\n"

// readTags is strict: what is wrong somewhere is wrong as a whole.
func readTags(s string) (tags, error) { return readParts(s, false) }

// readParts forgives empty parts if it is loose.
func readParts(s string, loose bool) (tags, error) {
	list := make(tags, 0, 12)
	s = strings.TrimRight(s, blanks)
	s = strings.TrimSuffix(s, ";")
	for part := range strings.SplitSeq(s, ";") {
		name, value, ok := strings.Cut(part, "=")
		name, value = strings.Trim(name, blanks), strings.Trim(value, blanks)
		if loose && !ok && name == "" {
			continue
		}
		if !ok || !isTagName(name) {
			return nil, errors.New("invalid tag list")
		}
		if _, twice := list.find(name); twice {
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

// dense is a value without the white space that its line has been folded with.
func dense(s string) string {
	if !strings.ContainsAny(s, blanks) {
		return s
	}
	var out strings.Builder
	out.Grow(len(s))
	for i := range len(s) {
		if strings.IndexByte(blanks, s[i]) < 0 {
			out.WriteByte(s[i])
		}
	}
	return out.String()
}

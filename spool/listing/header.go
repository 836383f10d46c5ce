package listing

import (
	"bufio"
	"hash/fnv"
	"io"
	"strings"
)

// Limits of a header that can be summarized. They are below those of every parser that reads a summary, so no parser
// would have truncated the original.
const (
	maxHeaderBytes = 128 << 10
	maxFields      = 500
	maxNameBytes   = 200 // up to the colon
)

// isListed reports whether a summary keeps the fields with a name, which must be in lower case. These are the fields
// that mail clients request for a message list, and those that the server itself needs. The list can change without a
// new format version, because each summary records the names that it omits.
func isListed(name string) bool {
	switch name {
	case "date", "subject", "from", "sender", "reply-to", "to", "cc", "bcc", "message-id", "in-reply-to", "references",
		"priority", "x-priority", "x-msmail-priority", "importance", "sensitivity", "newsgroups", "followup-to", "lines",
		"list-id", "list-post", "list-subscribe", "list-unsubscribe", "list-unsubscribe-post", "precedence", "auto-submitted",
		"mail-followup-to", "mail-reply-to", "disposition-notification-to", "resent-bcc", "resent-date", "resent-from",
		"return-path", "delivered-to", "x-original-to", "x-label", "keywords", "x-draft-info", "x-k9mail-identity", "chat-version",
		"x-uniform-type-identifier", "x-universally-unique-identifier", "x-webmail-draft":
		return true
	}
	return isMIMEField(name)
}

// isMIMEField reports whether a field, named in lower case, can affect a message's structure or preview.
func isMIMEField(name string) bool {
	return strings.HasPrefix(name, "content-") || name == "mime-version"
}

// field is a header field as it is stored.
type field struct {
	name string // in lower case; empty for the blank line that ends the header
	text string // all lines, with their line endings
}

// readFields reads a header, including the blank line that ends it. ok is false if the header exceeds a limit or has
// a line that belongs to no field, because parsers differ in where such a header ends.
func readFields(r *bufio.Reader) (fields []field, ok bool, err error) {
	for size := 0; len(fields) < maxFields; {
		text, err := readField(r, maxHeaderBytes-size)
		switch size += len(text); {
		case err != nil || size > maxHeaderBytes:
			return nil, false, err
		case text == "":
			return fields, true, nil
		case isBlankLine(text):
			return append(fields, field{text: text}), true, nil
		}
		name, _, found := strings.Cut(text[:min(len(text), maxNameBytes)], ":")
		if name = strings.TrimRight(name, " \t"); !found || !isFieldName(name) {
			break
		}
		fields = append(fields, field{strings.ToLower(name), text})
	}
	return nil, false, nil
}

// readField reads a line and its continuation lines. It stops early once it has more than limit bytes.
func readField(r *bufio.Reader, limit int) (string, error) {
	var text strings.Builder
	for text.Len() <= limit {
		line, err := r.ReadSlice('\n')
		if text.Write(line); err == bufio.ErrBufferFull {
			continue
		}
		var next []byte
		if err == nil && !isBlankLine(text.String()) {
			next, err = r.Peek(1)
		}
		if err != nil && err != io.EOF {
			return "", err
		}
		if len(next) == 0 || next[0] != ' ' && next[0] != '\t' {
			break
		}
	}
	return text.String(), nil
}

func isBlankLine(line string) bool { return line == "\r\n" || line == "\n" }

// isFieldName reports whether s consists of printable ASCII characters (RFC 5322 section 3.6.8).
func isFieldName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// mimeFields returns the text of the MIME fields in a header. ok is false if readFields rejects the header.
func mimeFields(header string) (text string, ok bool) {
	r := bufio.NewReaderSize(strings.NewReader(header), len(header))
	fields, ok, _ := readFields(r) // a string cannot fail
	var out strings.Builder
	for _, f := range fields {
		if isMIMEField(f.name) {
			out.WriteString(f.text)
		}
	}
	return out.String(), ok && r.Buffered() == 0
}

// nameSet is a set of field names, stored as hashes of nameHashBytes each. A collision only causes a needless read of
// the body.
type nameSet string

const nameHashBytes = 3

func hashName(name string) nameSet {
	h := fnv.New32a()
	io.WriteString(h, strings.ToLower(name))
	return nameSet(h.Sum(nil)[:nameHashBytes])
}

func (s nameSet) has(name string) bool {
	for hash := hashName(name); len(s) >= nameHashBytes; s = s[nameHashBytes:] {
		if s[:nameHashBytes] == hash {
			return true
		}
	}
	return false
}

func (s nameSet) with(name string) nameSet {
	if s.has(name) {
		return s
	}
	return s + hashName(name)
}

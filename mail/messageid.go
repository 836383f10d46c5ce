package mail

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxMessageIDBytes is the maximum length of a normalized Message-ID, including its angle brackets.
const MaxMessageIDBytes = 300

// NormalizeMessageID returns the Message-ID (RFC 5322 section 3.6.4) in a header value or in text that a user has
// pasted, as "<left@right>". It returns "" if there is none. The angle brackets are optional in s, because some
// mailers omit them. White space, invisible characters and invalid UTF-8 are removed, and a long ID is truncated.
func NormalizeMessageID(s string) string {
	const label = "Message-ID:"
	if _, rest, ok := strings.Cut(s, "<"); ok {
		s, _, _ = strings.Cut(rest, ">")
	} else if s = strings.TrimSpace(s); len(s) >= len(label) && strings.EqualFold(s[:len(label)], label) {
		s = s[len(label):]
	}
	var buf [MaxMessageIDBytes]byte
	id := append(buf[:0], '<')
	for _, r := range s {
		if r == ' ' || r == '<' || r == '>' || r == utf8.RuneError || !unicode.IsPrint(r) {
			continue
		}
		if len(id)+utf8.RuneLen(r) >= MaxMessageIDBytes {
			break
		}
		id = utf8.AppendRune(id, r)
	}
	if len(id) == 1 {
		return ""
	}
	return string(append(id, '>'))
}

// NormalizeSubject returns a decoded subject as one line of valid UTF-8. Each run of white space and control
// characters becomes one space, and characters that override the text direction are removed.
func NormalizeSubject(s string) string {
	return strings.Join(strings.Fields(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsControl(r):
			return ' '
		case unicode.Is(unicode.Bidi_Control, r):
			return -1
		}
		return r
	}, s)), " ")
}

// FoldSubject returns a decoded subject, or a search term for one, in the form in which they are compared.
func FoldSubject(s string) string { return strings.ToLower(NormalizeSubject(s)) }

// noticeID matches the Message-ID of a DSN or a report, and of any other notice, in every release. Each contains an ID.
var noticeID = regexp.MustCompile(`^\s*<([0-9A-V]{13}\.dsn[0-9a-z]+@|[a-z-]+\.([0-9A-V]+\.)?00[0-9A-V]{11}[.@])`)

// IsOwnNotice reports whether the values of a message's Auto-Submitted and Message-ID headers are those of a notice that
// this program has written. A DSN is a reply, and not a notice. Anyone can forge these headers.
func IsOwnNotice(autoSubmitted, messageID string) bool {
	return strings.TrimSpace(autoSubmitted) == "auto-generated" && noticeID.MatchString(messageID)
}

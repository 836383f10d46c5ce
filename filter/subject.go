package filter

import (
	"bufio"
	"io"
	"regexp"
	"strings"
)

// tagSubject returns the message header up to the first Subject line, with tag inserted before the subject. head
// replaces the first skip bytes of the message. Prepending a second Subject would be simpler, but some servers
// reject such messages.
//
// ok is false if head would exceed limit, or if the subject already starts with the tag, possibly after "Re:". That
// happens when users reply to tagged mail or another filter uses the same tag.
func tagSubject(message io.Reader, tag string, limit int) (head string, skip int64, ok bool) {
	r := bufio.NewReader(io.LimitReader(message, int64(max(0, limit-len("Subject: ")-len(tag)-1))))
	var b strings.Builder
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return "", 0, false
		}
		skip += int64(len(line))
		if strings.TrimRight(line, "\r\n") == "" { // no subject at all
			return "Subject: " + tag + "\r\n", 0, true
		}
		name, value, _ := strings.Cut(line, ":")
		if !strings.EqualFold(strings.TrimRight(name, " \t"), "Subject") {
			b.WriteString(line)
			continue
		}
		if hasSubjectTag(value, tag) {
			return "", 0, false
		}
		b.WriteString("Subject: " + tag)
		if !strings.HasPrefix(value, " ") && !strings.HasPrefix(value, "\t") && strings.TrimSpace(value) != "" {
			b.WriteString(" ")
		}
		b.WriteString(value)
		return b.String(), skip, true
	}
}

// replyPrefixes matches the subject prefixes that mail clients add to replies and forwards.
var replyPrefixes = regexp.MustCompile(`(?i)^((re|aw|antw|sv|fw|fwd|wg|tr|doorst)\s*:\s*)+`)

func hasSubjectTag(subject, tag string) bool {
	subject = strings.TrimSpace(subject)
	return strings.HasPrefix(replyPrefixes.ReplaceAllString(subject, ""), tag)
}

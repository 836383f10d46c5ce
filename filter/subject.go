package filter

import (
	"bufio"
	"io"
	"regexp"
	"strings"
)

// tagSubject is a message's header up to its subject, with words before that; skip is how many
// bytes of the message it takes the place of. ok is false where that is longer than room. A second
// subject would mark the message as well, but there are servers that refuse it then. Words that stand there
// already, also behind Re:, are not put there again: people answer marked mail, and others mark it as we do.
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

// replyPrefixes are what mail programs put before the subject of what they answer or pass on.
var replyPrefixes = regexp.MustCompile(`(?i)^((re|aw|antw|sv|fw|fwd|wg|tr|doorst)\s*:\s*)+`)

func hasSubjectTag(subject, tag string) bool {
	subject = strings.TrimSpace(subject)
	return strings.HasPrefix(replyPrefixes.ReplaceAllString(subject, ""), tag)
}

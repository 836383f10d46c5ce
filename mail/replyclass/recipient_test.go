package replyclass

import (
	_ "embed"
	"strings"
	"testing"
)

//go:embed testdata/users.txt
var userReplies string

// The first column of testdata/users.txt says whether the reply unambiguously means "no such user".
func TestIsUnknownUser(t *testing.T) {
	seen := map[bool]int{}
	for line := range strings.Lines(userReplies) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		word, text, _ := strings.Cut(line, " | ")
		want := word == "nobody"
		seen[want]++
		if got := IsUnknownUser(parseReply(t, text)); got != want {
			t.Errorf("%s\n\tis taken for no such user: %v", text, got)
		}
	}
	if seen[true] < 10 || seen[false] < 10 {
		t.Errorf("the table has %v lines", seen)
	}
}

// A server-wide or message-wide rejection never marks an address as unknown.
func TestUnknownUserImpliesRecipientClass(t *testing.T) {
	for _, l := range loadCases(t) {
		if class := Classify(l.stage, l.reply).Class; IsUnknownUser(l.reply) && class != Recipient && l.stage == Rcpt {
			t.Errorf("%s", l.text)
		}
	}
}

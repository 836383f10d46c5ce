package replyclass

import (
	_ "embed"
	"strings"
	"testing"
)

//go:embed testdata/users.txt
var users string

// The first column says whether the reply means "no such user", and nothing else.
func TestOnlyNoSuchUserMeansNobody(t *testing.T) {
	seen := map[bool]int{}
	for line := range strings.Lines(users) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		word, text, _ := strings.Cut(line, " | ")
		want := word == "nobody"
		seen[want]++
		if got := NoSuchUser(reply(t, text)); got != want {
			t.Errorf("%s\n\tis taken for no such user: %v", text, got)
		}
	}
	if seen[true] < 10 || seen[false] < 10 {
		t.Errorf("the table has %v lines", seen)
	}
}

// What is about us or the message never marks an address.
func TestWhatIsNotAboutARecipientMarksNone(t *testing.T) {
	for _, l := range table(t) {
		if about, _ := l.r.Judge(); NoSuchUser(l.r.Reply) && about != Recipient && l.r.Stage == Rcpt {
			t.Errorf("%s", l.text)
		}
	}
}

package bounce

import (
	_ "embed"
	"fmt"
	"strings"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Locale is the language of a notification's text.
type Locale string

// The languages.
const (
	English Locale = "en"
	Dutch   Locale = "nl"
)

// Valid reports a language that there is a text for.
func (l Locale) Valid() bool { return l == English || l == Dutch }

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// sentences are those of each language, by name.
var sentences = map[Locale]i18n.Book{English: i18n.Parse(english), Dutch: i18n.Parse(dutch)}

const letterWidth = 72

// letter is the part that people read.
type letter struct {
	texts i18n.Book
	b     strings.Builder

	// What the sentences may name, in braces.
	host, arrived, id, remote, account string

	advice func(host string, said mail.Reply) string // nil: there is none

	more []string // other names, each with its brackets, and what they stand for
}

func newLetter(l Locale, o *spool.Owed, hostname string) *letter {
	return &letter{texts: sentences[l], host: hostname, id: o.Key.ID.String(), arrived: forPeople(o.Arrived)}
}

func forPeople(t mail.Time) string {
	return t.Std().UTC().Format("2006-01-02 15:04 UTC")
}

// sentence fills one in. What it puts there is not looked at again.
func (l *letter) sentence(name string) (string, error) {
	text, ok := l.texts[name]
	if !ok {
		return "", fmt.Errorf("missing notification text %q", name)
	}
	names := append([]string{"{host}", l.host, "{arrived}", l.arrived, "{id}", l.id, "{remote}", l.remote, "{account}", l.account}, l.more...)
	return strings.NewReplacer(names...).Replace(text), nil
}

// say adds sentences as one paragraph.
func (l *letter) say(indent int, names ...string) error {
	var all []string
	for _, n := range names {
		s, err := l.sentence(n)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	l.paragraph(indent, strings.Join(all, " "))
	return nil
}

// maxRecord bounds a line that is not wrapped: RFC 5322 section 2.1.1 allows 998 characters.
const maxRecord = 900

func (l *letter) paragraph(indent int, text string) {
	margin := strings.Repeat(" ", indent)
	if before, record, is := strings.Cut(text, "v=spf1 "); is && before != "" && len(text) > letterWidth-indent && len(record) < maxRecord {
		l.paragraph(indent, before) // a record is copied, and half of it does harm
		l.b.WriteString(margin + "v=spf1 " + record + crlf)
		return
	}
	for _, line := range wrap(text, letterWidth-indent, letterWidth-indent) {
		l.b.WriteString(margin + line + crlf)
	}
}

func (l *letter) gap() { l.b.WriteString(crlf) }

// write composes the whole text. returned names what is attached: "full",
// "headers" or nothing.
func (l *letter) write(o *spool.Owed, returned string) (string, error) {
	if err := l.say(0, "greeting"); err != nil {
		return "", err
	}
	for _, action := range reported {
		var to []spool.OwedRecipient
		for _, r := range o.To {
			if actionOf(r) == action {
				to = append(to, r)
			}
		}
		if len(to) == 0 {
			continue
		}
		number := "-one"
		if len(to) > 1 {
			number = "-many"
		}
		l.gap()
		if err := l.say(0, "intro-"+actionName(action)+number); err != nil {
			return "", err
		}
		for _, r := range to {
			l.gap()
			if err := l.recipient(r); err != nil {
				return "", err
			}
		}
	}
	l.gap()
	closing := []string{"closing"}
	if returned != "" {
		closing = []string{"returned-" + returned, "closing"}
	}
	err := l.say(0, closing...)
	return l.b.String(), err
}

func (l *letter) recipient(r spool.OwedRecipient) error {
	l.paragraph(2, "<"+printable(string(r.Address), true)+">")
	cause := causeName(r)
	if err := l.say(4, "cause-"+cause); err != nil {
		return err
	}
	if words := printable(r.Reply.String(), true); words != "" {
		l.remote = printable(r.Remote, true)
		who := "words-remote"
		if l.remote == "" {
			who = "words-local"
		}
		if err := l.say(4, who); err != nil {
			return err
		}
		l.paragraph(8, words)
	}
	if l.advice != nil && r.Remote != "" {
		if text := l.advice(r.Remote, r.Reply); text != "" {
			l.paragraph(4, text)
			return nil
		}
	}
	if causeName(r) == "delayed" && r.Until != 0 {
		l.more = []string{"{until}", forPeople(r.Until)}
		return l.say(4, "do-delayed-until")
	}
	return l.say(4, "do-"+advice(r))
}

// causeName is the end of a sentence's name.
func causeName(r spool.OwedRecipient) string {
	switch actionOf(r) {
	case spool.NotifyDelayed:
		return "delayed"
	case spool.NotifyRelayed:
		return "relayed"
	}
	switch r.Cause {
	case spool.FailRemote:
		return "remote"
	case spool.FailQuota:
		return "quota"
	case spool.FailExpired:
		return "expired"
	case spool.FailOperator:
		return "operator"
	case spool.FailAccount:
		return "account"
	}
	return "unknown"
}

// advice is the end of the name of the sentence that says what to do. For a
// refusal by the other side its enhanced status code (RFC 3463) tells more than
// that it refused.
func advice(r spool.OwedRecipient) string {
	cause := causeName(r)
	if cause == "unknown" {
		return "remote"
	}
	if cause != "remote" {
		return cause
	}
	switch s := r.Reply.Status; {
	case s[1] == 6 && s[2] == 7 || s[1] == 6 && s[2] == 9: // RFC 6531 section 3.5
		return "utf8"
	case s[1] == 1 && s[2] <= 6:
		return "address"
	case s[1] == 2 && s[2] == 2:
		return "full"
	case s[1] == 2 && s[2] == 3, s[1] == 3 && s[2] == 4:
		return "size"
	case s[1] == 7:
		return "policy"
	}
	return "remote"
}

// wrap breaks text at spaces into lines of at most width bytes. A longer word has
// a line of its own, and is cut, at a character, where it is longer than cutAt.
func wrap(text string, width, cutAt int) []string {
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
		for len(word) > cutAt {
			cut := cutAt
			for cut > 1 && word[cut]&0xc0 == 0x80 {
				cut--
			}
			if line != "" {
				lines, line = append(lines, line), ""
			}
			lines, word = append(lines, word[:cut]), word[cut:]
		}
		switch {
		case line == "":
			line = word
		case len(line)+1+len(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, line), word
		}
	}
	if line != "" {
		lines = append(lines, line)
	}
	return lines
}

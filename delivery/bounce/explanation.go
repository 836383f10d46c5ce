package bounce

import (
	_ "embed"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// sentences are those of each language, by name.
var sentences = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(english), mailgen.Dutch: i18n.Parse(dutch)}

// explanation builds the human-readable part of a DSN.
type explanation struct {
	mailgen.Text
	advice func(host string, said mail.Reply) string // nil if there is no advice
}

func newExplanation(l mailgen.Locale, o *spool.PendingDSN, hostname string) *explanation {
	return &explanation{Text: mailgen.Text{
		Catalog: sentences[l], Host: hostname, ID: o.Key.ID.String(), Arrived: mailgen.DisplayTime(o.Arrived),
	}}
}

// write composes the whole text. returned names what is attached: "full",
// "headers" or nothing.
func (l *explanation) write(o *spool.PendingDSN, returned string) (string, error) {
	if err := l.Add(0, "greeting"); err != nil {
		return "", err
	}
	for _, action := range reported {
		var to []spool.DSNRecipient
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
		l.BlankLine()
		if err := l.Add(0, "intro-"+actionName(action)+number); err != nil {
			return "", err
		}
		for _, r := range to {
			l.BlankLine()
			if err := l.recipient(r); err != nil {
				return "", err
			}
		}
	}
	l.BlankLine()
	closing := []string{"closing"}
	if returned != "" {
		closing = []string{"returned-" + returned, "closing"}
	}
	err := l.Add(0, closing...)
	return l.Body.String(), err
}

func (l *explanation) recipient(r spool.DSNRecipient) error {
	l.Paragraph(2, "<"+mailgen.Printable(string(r.Address), true)+">")
	cause := causeName(r)
	if err := l.Add(4, "cause-"+cause); err != nil {
		return err
	}
	if words := mailgen.Printable(r.Reply.String(), true); words != "" {
		l.Remote = mailgen.Printable(r.Remote, true)
		who := "words-remote"
		if l.Remote == "" {
			who = "words-local"
		}
		if err := l.Add(4, who); err != nil {
			return err
		}
		l.Paragraph(8, words)
	}
	if l.advice != nil && r.Remote != "" {
		if text := l.advice(r.Remote, r.Reply); text != "" {
			l.Paragraph(4, text)
			return nil
		}
	}
	if causeName(r) == "delayed" && r.RetryUntil != 0 {
		l.Placeholders = []string{"{until}", mailgen.DisplayTime(r.RetryUntil)}
		return l.Add(4, "do-delayed-until")
	}
	return l.Add(4, "do-"+advice(r))
}

// causeName is the end of a sentence's name.
func causeName(r spool.DSNRecipient) string {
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
func advice(r spool.DSNRecipient) string {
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

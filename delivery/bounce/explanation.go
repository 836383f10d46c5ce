package bounce

import (
	_ "embed"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// catalogs holds the DSN texts for each language.
var catalogs = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(english), mailgen.Dutch: i18n.Parse(dutch)}

// explanation builds the human-readable part of a DSN.
type explanation struct {
	mailgen.Text
	advice func(host string, reply mail.Reply) string // nil if there is no advice
}

func newExplanation(locale mailgen.Locale, dsn *spool.PendingDSN, hostname string) *explanation {
	return &explanation{
		Catalog: catalogs[locale], Host: hostname, ID: dsn.Key.ID.String(), Arrived: mailgen.DisplayTime(dsn.Arrived)}
}

// render returns the complete text. attached indicates how much of the original is attached: "full", "headers" or
// "".
func (e *explanation) render(dsn *spool.PendingDSN, attached string) (string, error) {
	if err := e.Add(0, "greeting"); err != nil {
		return "", err
	}
	for _, action := range actionsBySeverity {
		var to []spool.DSNRecipient
		for _, r := range dsn.To {
			if actionOf(r) == action {
				to = append(to, r)
			}
		}
		if len(to) == 0 {
			continue
		}
		plural := "-one"
		if len(to) > 1 {
			plural = "-many"
		}
		e.BlankLine()
		if err := e.Add(0, "intro-"+actionName(action)+plural); err != nil {
			return "", err
		}
		for _, r := range to {
			e.BlankLine()
			if err := e.addRecipient(r); err != nil {
				return "", err
			}
		}
	}
	e.BlankLine()
	closing := []string{"closing"}
	if attached != "" {
		closing = []string{"returned-" + attached, "closing"}
	}
	err := e.Add(0, closing...)
	return e.Body.String(), err
}

// addResult adds the address of a recipient, and what has happened.
func (e *explanation) addResult(r spool.DSNRecipient) error {
	e.Paragraph(2, "<"+mailgen.Printable(string(r.Address), true)+">")
	cause := causeName(r)
	if err := e.Add(4, "cause-"+cause); err != nil {
		return err
	}
	if r.Reply.Code != 0 || r.Reply.Text != "" {
		e.Remote = mailgen.Printable(r.Remote, true)
		key := "diagnostic-remote"
		if e.Remote == "" {
			key = "diagnostic-local"
		}
		if err := e.Add(4, key); err != nil {
			return err
		}
		e.Paragraph(8, mailgen.Printable(r.Reply.String(), true))
	}
	return nil
}

// addRecipient adds the result of a recipient, and the advice for the sender.
func (e *explanation) addRecipient(r spool.DSNRecipient) error {
	if err := e.addResult(r); err != nil {
		return err
	}
	if r.Forwarding != nil {
		e.Placeholders = []string{"{status}", statusOf(r).String()}
		if err := e.Add(4, "status"); err != nil {
			return err
		}
	}
	if isPartial(r) {
		if err := e.Add(4, "partial-"+actionName(actionOf(r))); err != nil {
			return err
		}
	}
	if e.advice != nil && r.Remote != "" {
		if text := e.advice(r.Remote, r.Reply); text != "" {
			e.Paragraph(4, text)
			return nil
		}
	}
	if causeName(r) == "delayed" && r.RetryUntil != 0 {
		e.Placeholders = []string{"{until}", mailgen.DisplayTime(r.RetryUntil)}
		return e.Add(4, "do-delayed-until")
	}
	advice := adviceName(r)
	if r.Forwarding != nil && actionOf(r) == spool.NotifyFailed && advice != "size" { // the sender's address was correct
		advice = "forwarded"
	}
	return e.Add(4, "do-"+advice)
}

// causeName returns the suffix of the catalog key that describes the recipient's result.
func causeName(r spool.DSNRecipient) string {
	if action := actionOf(r); action != spool.NotifyFailed {
		return actionName(action)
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

// adviceName returns the suffix of the catalog key that advises the sender. For a rejection by a remote server, it
// chooses specific advice by the enhanced status code (RFC 3463), or by a text that means "no such user".
func adviceName(r spool.DSNRecipient) string {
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
	case s[1] == 1 && s[2] <= 6, replyclass.IsUnknownUser(r.Reply) && replyclass.IsPerRecipient(r.Reply):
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

package bounce

import (
	"cmp"
	_ "embed"
	"slices"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// catalogs holds the DSN texts for each language.
var catalogs = mailgen.Catalogs(english, dutch)

// explanation builds the human-readable part of a DSN.
type explanation struct {
	*mailgen.Text
	advice func(host string, reply mail.Reply) string // nil if there is no advice
}

func newExplanation(dsn *spool.PendingDSN, opt *Options) *explanation {
	e := &explanation{mailgen.NewText(catalogs[opt.Locale], opt.Hostname), opt.Advice}
	e.Set("id", dsn.Key.ID.String())
	e.Set("arrived", mailgen.DisplayTime(dsn.Arrived))
	return e
}

// addDSN adds the complete text of a DSN. attached indicates how much of the original is attached: "full", "headers"
// or "".
func (e *explanation) addDSN(dsn *spool.PendingDSN, attached string) {
	e.Section("greeting")
	for _, action := range actionsBySeverity {
		to := slices.DeleteFunc(slices.Clone(dsn.To), func(r spool.DSNRecipient) bool { return actionOf(r) != action })
		if len(to) == 0 {
			continue
		}
		plural := "-one"
		if len(to) > 1 {
			plural = "-many"
		}
		e.Section("intro-" + actionNames[action] + plural)
		for _, r := range to {
			e.addResult(r)
			e.addAdvice(r)
		}
	}
	if attached == "" {
		e.Section("closing")
	} else {
		e.Section("returned-"+attached, "closing")
	}
}

// addResult adds the address of a recipient, and what has happened.
func (e *explanation) addResult(r spool.DSNRecipient) {
	e.BlankLine()
	e.Paragraph(2, "<"+mailgen.Printable(string(r.Address), true)+">")
	e.Add(4, "cause-"+causeName(r))
	if r.Reply.Code == 0 && r.Reply.Text == "" {
		return
	}
	e.Set("remote", r.Remote)
	if e.Values["remote"] == "" {
		e.Add(4, "diagnostic-local")
	} else {
		e.Add(4, "diagnostic-remote")
	}
	e.Paragraph(8, mailgen.Printable(r.Reply.String(), true))
}

// addAdvice tells the sender what the result of a recipient means for them.
func (e *explanation) addAdvice(r spool.DSNRecipient) {
	if r.Forwarding != nil {
		e.Set("status", statusOf(r).String())
		e.Add(4, "status")
	}
	if isPartial(r) {
		e.Add(4, "partial-"+actionNames[actionOf(r)])
	}
	if e.advice != nil && r.Remote != "" {
		if text := e.advice(r.Remote, r.Reply); text != "" {
			e.Paragraph(4, text)
			return
		}
	}
	advice := adviceName(r)
	switch {
	case advice == "delayed" && r.RetryUntil != 0:
		e.Set("until", mailgen.DisplayTime(r.RetryUntil))
		advice = "delayed-until"
	case r.Forwarding != nil && actionOf(r) == spool.NotifyFailed && advice != "size": // the sender's address was correct
		advice = "forwarded"
	}
	e.Add(4, "do-"+advice)
}

// causeName returns the suffix of the catalog key that describes the recipient's result.
func causeName(r spool.DSNRecipient) string {
	if action := actionOf(r); action != spool.NotifyFailed {
		return actionNames[action]
	}
	return cmp.Or(failures[r.Cause].name, "unknown")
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
	case s[1] == 6 && s[2] == 7, s[1] == 6 && s[2] == 9: // RFC 6531 section 3.5
		return "utf8"
	case s[1] == 1 && s[2] <= 6, replyclass.IsUnknownUser(r.Reply) && replyclass.Of(replyclass.EndOfData, r.Reply).IsPerRecipient():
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

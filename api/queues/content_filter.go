package queues

import (
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
	"bsmtpd/spool/listing"
)

// contentFilter holds the conditions of a filter that may need a message's header.
type contentFilter struct {
	caller  endpoint.Caller
	subject string // part of the subject, folded; empty for any subject
	from    string // wire.Filter.From, folded; empty for any sender
	sender  history.Pattern
}

// newContentFilter parses the conditions on the header. They are limited to the quarantine, because staff must not be
// able to search the content of a customer's other mail.
func newContentFilter(c endpoint.Caller, f *wire.Filter, state string) (contentFilter, error) {
	out := contentFilter{caller: c, subject: mail.FoldSubject(f.Subject), from: mail.FoldSubject(f.From), sender: SearchPattern(f.From)}
	switch {
	case f.Subject == "" && f.From == "":
	case state != wire.StateQuarantine:
		return out, mail.Fail(mail.Invalid, "only quarantined mail can be searched by subject or From header")
	case f.Subject != "" && !c.CanReadContent(c.Account, endpoint.InQuarantine):
		return out, mail.Fail(mail.Denied, "subjects are message content, which "+c.Name+" may not search")
	case f.Subject != "" && out.subject == "": // it would select every message
		return out, mail.Fail(mail.Invalid, "the subject to search for is blank")
	case f.From != "" && newPattern(out.from).text == "":
		return out, mail.InvalidField("from", "must not be blank")
	}
	return out, nil
}

// matchesContent reports whether a message meets the conditions. It may read the message's header, so it should be the
// last check. A header that the caller may not read never matches. A failure of the object store is an error.
func (s *Search) matchesContent(f *contentFilter, msg *spool.Message, errp *error) bool {
	senderMatches := f.sender.Matches(string(msg.From))
	if senderMatches && f.subject == "" {
		return true
	}
	if !f.caller.CanReadContent(msg.Queue.Login(), endpoint.InQuarantine) {
		return false
	}
	header, err := listing.Header(s.Node.Spool(), msg, "From", "Subject")
	if body.IsRemoteError(err) {
		*errp = err
		return false
	}
	senderMatches = senderMatches || f.matchesFrom(header.Decoded("From"))
	return senderMatches && strings.Contains(mail.FoldSubject(header.Decoded("Subject")), f.subject)
}

// matchesFrom reports whether the filter matches the From header as the list shows it, which need not be well-formed.
func (f *contentFilter) matchesFrom(shown string) bool { //textmatch: the user's search
	if !strings.Contains(f.from, "@") && strings.Contains(mail.FoldSubject(shown), f.from) {
		return true
	}
	words := strings.FieldsFunc(shown, func(r rune) bool { return strings.ContainsRune(" \t<>\"(),;", r) })
	return slices.ContainsFunc(words, func(word string) bool { return f.sender.Matches(idn.AddressToASCII(word)) })
}

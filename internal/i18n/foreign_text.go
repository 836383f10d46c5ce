package i18n

import "regexp"

// This file finds SMTP replies in text by their syntax (RFC 5321 section 4.2, RFC 3463), whichever server has sent them.

// replyPattern matches an SMTP error reply at the start of a text or after a colon.
var replyPattern = regexp.MustCompile(`(?:^|: )(([45]\d\d(?: ([45]\.\d+\.\d+))?)(?: .*|$))`)

// subjectPrefix matches the domain or address that a diagnostic starts with, and its colon.
var subjectPrefix = regexp.MustCompile(`^[^\s:]+\.[^\s:]+(?:: |$)`)

// addressPattern matches an email or IP address in angle brackets.
var addressPattern = regexp.MustCompile(`<([^<>\s]+)>`)

// diagnostic holds the parts of the text about an SMTP session. Any of them may be empty.
type diagnostic struct {
	subject string // the leading domain or address, with its colon
	rest    string // everything after the subject
	reply   string // the whole SMTP reply
	codes   string // the reply code and the enhanced status code
	status  string // the enhanced status code alone
	address string // the first address that the reply names
}

func parseDiagnostic(text string) diagnostic {
	d := diagnostic{subject: subjectPrefix.FindString(text)}
	d.rest = text[len(d.subject):]
	if m := replyPattern.FindStringSubmatch(text); m != nil {
		d.reply, d.codes, d.status = m[1], m[2], m[3]
	}
	if m := addressPattern.FindStringSubmatch(d.reply); m != nil {
		d.address = m[1]
	}
	return d
}

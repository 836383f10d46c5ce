package web

import (
	"cmp"
	"regexp"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The server writes errors, reasons and SMTP replies in English. This file replaces them with catalog text on
// pages in other languages. Replies from remote servers and text typed by users are shown unchanged.

// ErrorKeys maps error kinds to catalog keys.
var ErrorKeys = map[string]string{
	mail.Invalid.String(): "error.invalid", mail.NotFound.String(): "error.missing-more", mail.Exists.String(): "error.exists",
	mail.Conflict.String(): "error.conflict", mail.OverQuota.String(): "error.quota", mail.Limit.String(): "error.limit",
	mail.Unavailable.String(): "error.unavailable", mail.LowSpace.String(): "error.unavailable", mail.Denied.String(): "error.denied",
	mail.Other.String(): "error.internal", mail.Broken.String(): "error.internal",
}

// CatalogKey names the text that replaces the English error message in other languages.
func (p *errorPage) CatalogKey() string { return cmp.Or(p.key, ErrorKeys[p.Kind]) }

// objectStoreKey is the catalog key for a message that cannot be read from the object store.
const objectStoreKey = "error.object-store"

func isObjectStoreFailure(err error) bool {
	return mail.KindOf(err) == mail.Unavailable && strings.Contains(err.Error(), wire.ObjectStoreFailure)
}

// EnglishOr returns text on an English page, and the catalog entry for key on any other.
func (req *Request) EnglishOr(text, key string) string {
	if req.Lang == English {
		return text
	}
	return req.Text(key)
}

// ErrorText describes an API error in the page's language.
func (req *Request) ErrorText(err error) string {
	if isObjectStoreFailure(err) {
		return req.EnglishOr(req.PublicErrorText(mail.Unavailable, err), objectStoreKey)
	}
	return req.EnglishOr(err.Error(), ErrorKeys[mail.KindOf(err).String()])
}

// SMTPReplyPattern matches an SMTP error reply at the start of a text or after a colon. Its groups are the whole reply,
// its codes, and the enhanced status code alone.
var SMTPReplyPattern = regexp.MustCompile(`(?:^|: )(([45]\d\d(?: ([45]\.\d+\.\d+))?)(?: .*|$))`)

// subjectPrefix matches the domain or address that a diagnostic starts with, and its colon.
var subjectPrefix = regexp.MustCompile(`^[^\s:]+\.[^\s:]+(?:: |$)`)

// statusCauses maps unambiguous enhanced status codes to keys of i18n.Causes.
var statusCauses = map[string]string{
	"4.1.2": "no-domain", "5.1.10": "no-domain", "5.2.3": "too-large", "5.3.4": "too-large", "5.4.6": "loop",
}

// TranslateReply translates an SMTP reply of this server, keeping its codes and the recipient that precedes it.
func (req *Request) TranslateReply(text string) string {
	if req.Lang == English || text == "" {
		return text
	}
	reason := req.Text("diagnostic.other")
	m := SMTPReplyPattern.FindStringSubmatch(text)
	if m == nil {
		return reason
	}
	if cause, ok := statusCauses[m[3]]; ok {
		reason = req.Site.Formatter(req.Lang).causeText(cause)
	}
	return subjectPrefix.FindString(text) + req.Text("diagnostic.code", "code", m[2]) + ". " + reason
}

// networkErrors classifies connection errors. The first match applies.
var networkErrors = []struct {
	pattern *regexp.Regexp
	key     string
}{
	{regexp.MustCompile(`(?i)connection refused`), "diagnostic.refused"},
	{regexp.MustCompile(`does not exist in DNS|no A or AAAA record|no DNS record|no such host`), "diagnostic.no-name"},
	{regexp.MustCompile(`\bDNS\b|\blook ?up `), "diagnostic.dns"},
	{regexp.MustCompile(`timeout|timed out|deadline exceeded|within (the time limit|\d)|\bin time\b`), "diagnostic.timeout"},
	{regexp.MustCompile(`unreachable|is not reached|no route to host`), "diagnostic.unreachable"},
	{regexp.MustCompile(`TLS\b|\btls: |certificate`), "diagnostic.tls"},
	{regexp.MustCompile(`connection (reset|lost|closed)|lost connection|closed the connection|hung up|broken pipe|\bEOF\b`), "diagnostic.lost"},
}

// TranslateDiagnostic translates the result of a connection to a remote server. That server's own reply is kept.
func (req *Request) TranslateDiagnostic(text string) string {
	subject := subjectPrefix.FindString(text)
	if req.Lang == English || text == subject {
		return text
	}
	if m := SMTPReplyPattern.FindStringSubmatch(text); m != nil {
		return subject + m[1]
	}
	for _, e := range networkErrors {
		if e.pattern.MatchString(text[len(subject):]) {
			return subject + req.Text(e.key)
		}
	}
	return subject + req.Text("diagnostic.other")
}

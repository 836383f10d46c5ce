package portal

import (
	"regexp"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The server writes errors, reasons and SMTP replies in English. This file replaces them with catalog text on
// pages in other languages. Replies from remote servers and text typed by users are shown unchanged.

// errorKeys maps error kinds to catalog keys.
var errorKeys = map[string]string{
	mail.Invalid.String(): "error.invalid", mail.NotFound.String(): "error.missing-more", mail.Exists.String(): "error.exists",
	mail.Conflict.String(): "error.conflict", mail.OverQuota.String(): "error.quota", mail.Limit.String(): "error.limit",
	mail.Unavailable.String(): "error.unavailable", mail.LowSpace.String(): "error.unavailable", mail.Denied.String(): "error.denied",
	mail.Other.String(): "error.ours", mail.Broken.String(): "error.ours",
}

// CatalogKey names the text that replaces the English error message in other languages.
func (p *errorPage) CatalogKey() string { return errorKeys[p.Kind] }

// englishOr returns text on an English page, and the catalog entry for key on any other.
func (v *visit) englishOr(text, key string) string {
	if v.lang == english {
		return text
	}
	return v.say(key)
}

// errorText describes an API error in the page's language.
func (v *visit) errorText(err error) string {
	return v.englishOr(err.Error(), errorKeys[mail.KindOf(err).String()])
}

// smtpReply matches an SMTP error reply at the start of a text or after a colon. Its groups are the whole reply,
// its codes, and the enhanced status code alone.
var smtpReply = regexp.MustCompile(`(?:^|: )(([45]\d\d(?: ([45]\.\d+\.\d+))?)(?: .*|$))`)

// subjectPrefix matches the domain or address that a diagnostic starts with, and its colon.
var subjectPrefix = regexp.MustCompile(`^[^\s:]+\.[^\s:]+(?:: |$)`)

// statusCauses maps unambiguous enhanced status codes to keys of i18n.Causes.
var statusCauses = map[string]string{
	"4.1.2": "no-domain", "5.1.10": "no-domain", "5.2.3": "too-large", "5.3.4": "too-large", "5.4.6": "loop",
}

// localReply translates an SMTP reply of this server, keeping its codes and the recipient that precedes it.
func (v *visit) localReply(text string) string {
	if v.lang == english || text == "" {
		return text
	}
	why := v.say("diagnostic.other")
	m := smtpReply.FindStringSubmatch(text)
	if m == nil {
		return why
	}
	if cause, ok := statusCauses[m[3]]; ok {
		why = v.s.forms(v.lang).cause(cause)
	}
	return subjectPrefix.FindString(text) + v.say("diagnostic.code", "code", m[2]) + ". " + why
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

// diagnostic translates the result of a connection to a remote server. That server's own reply is kept.
func (v *visit) diagnostic(text string) string {
	subject := subjectPrefix.FindString(text)
	if v.lang == english || text == subject {
		return text
	}
	if m := smtpReply.FindStringSubmatch(text); m != nil {
		return subject + m[1]
	}
	for _, e := range networkErrors {
		if e.pattern.MatchString(text[len(subject):]) {
			return subject + v.say(e.key)
		}
	}
	return subject + v.say("diagnostic.other")
}

// routeError matches the English error that api/route_nl.txt appends to a route test result.
var routeError = regexp.MustCompile(`^(.*?) \(technische melding: (.*)\)$`)

// routeResult translates the network error in a route test result.
func (v *visit) routeResult(found string) string {
	if m := routeError.FindStringSubmatch(found); m != nil {
		return m[1] + ": " + v.diagnostic(m[2])
	}
	return found
}

// translateOutbound translates the text that an outbound check quotes.
func (v *visit) translateOutbound(c wire.Check) wire.Check {
	switch c.Name {
	case "refused":
		c.Said = v.localReply(c.Said)
	case "queue":
		c.Said = v.diagnostic(c.Said)
	}
	return c
}

// reasonText returns the reason recorded for an action. Actors that are users or tokens contain "/", "@" or ":",
// or are the admin socket. Any other actor is the server itself, whose reasons are in English.
func (v *visit) reasonText(actor, reason string) string {
	if reason == "" || actor == adminSocket || strings.ContainsAny(actor, "/@:") {
		return reason
	}
	return v.englishOr(reason, "diagnostic.other")
}

// eventNotes maps the prefixes of stored history notes to catalog keys. No prefix starts with another.
var eventNotes = map[string]string{
	"to ": "way.note-to", "as message ": "way.note-as", "from folder ": "way.note-from-folder", "moved to folder ": "way.note-to-folder",
	"with the domain to another account, as message ": "way.note-reassigned",
}

// eventText returns the details of a history event in the page's language.
func (v *visit) eventText(e *wire.HistoryEvent) string {
	switch e.What {
	case "delivered":
		return e.Words
	case "tried":
		return v.diagnostic(e.Words)
	case "returned":
		if e.By == "" {
			return v.diagnostic(e.Words)
		}
		return e.Words // a remote reply or an operator's reason
	case "forwarded", "copied", "collected", "deleted":
		for prefix, key := range eventNotes {
			if value, ok := strings.CutPrefix(e.Words, prefix); ok {
				return v.say(key, "value", value)
			}
		}
		return v.reasonText("", e.Words)
	case "released":
		if reason, id, ok := strings.Cut(e.Words, "forwarded as message "); ok {
			return reason + v.say("way.note-forwarded", "value", id)
		}
	}
	return v.reasonText(e.By, e.Words)
}

package customer

import (
	"strconv"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// reasonText returns the reason recorded for an action. Actors that are users or tokens contain "/", "@" or ":",
// or are the admin socket. Any other actor is the server itself, whose reasons are in English.
func reasonText(req *web.Request, actor, reason string) string {
	if reason == "" || actor == adminSocket || strings.ContainsAny(actor, "/@:") {
		return reason
	}
	return req.EnglishOr(reason, "diagnostic.other")
}

// eventNotes maps the meanings of history events to catalog keys.
var eventNotes = map[string]string{
	"to": "timeline.note-to", "as": "timeline.note-as", "forwarded": "timeline.note-forwarded", "reassigned": "timeline.note-reassigned",
	"from-folder": "timeline.note-from-folder", "to-folder": "timeline.note-to-folder",
	"spam": "timeline.note-spam", "not-spam": "timeline.note-not-spam", "virus": "timeline.note-virus",
}

// eventText returns the details of a history event in the page's language.
func eventText(req *web.Request, e *wire.HistoryEvent) string {
	if key, ok := eventNotes[e.Meaning]; ok {
		value := e.Value
		isScore := e.Meaning == "spam" || e.Meaning == "not-spam"
		if score, err := strconv.ParseFloat(value, 64); isScore && err == nil {
			value = req.Site.Formatter(req.Lang).Decimal(score)
		}
		text := req.Text(key, "value", value)
		if e.Quote != "" {
			text = e.Quote + "; " + text
		}
		return text
	}
	switch e.What {
	case "delivered":
		return e.Words
	case "tried":
		return req.TranslateDiagnostic(e.Words, e.Failure)
	case "returned":
		if e.By == "" {
			return req.TranslateDiagnostic(e.Words, e.Failure)
		}
		return e.Words // a remote reply or an operator's reason
	case "forwarded", "copied", "collected", "deleted":
		return reasonText(req, "", e.Words)
	}
	return reasonText(req, e.By, e.Words)
}

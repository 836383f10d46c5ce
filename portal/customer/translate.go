package customer

import (
	"regexp"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// routeError matches the English error that api/diagnose/route_nl.txt appends to a route test result.
var routeError = regexp.MustCompile(`^(.*?) \(technische melding: (.*)\)$`)

// routeResult translates the network error in a route test result.
func routeResult(v *web.Request, found string) string {
	if m := routeError.FindStringSubmatch(found); m != nil {
		return m[1] + ": " + v.Diagnostic(m[2])
	}
	return found
}

// translateOutbound translates the text that an outbound check quotes.
func translateOutbound(v *web.Request, c wire.Check) wire.Check {
	switch c.Name {
	case "refused":
		c.Said = v.LocalReply(c.Said)
	case "queue":
		c.Said = v.Diagnostic(c.Said)
	}
	return c
}

// reasonText returns the reason recorded for an action. Actors that are users or tokens contain "/", "@" or ":",
// or are the admin socket. Any other actor is the server itself, whose reasons are in English.
func reasonText(v *web.Request, actor, reason string) string {
	if reason == "" || actor == adminSocket || strings.ContainsAny(actor, "/@:") {
		return reason
	}
	return v.EnglishOr(reason, "diagnostic.other")
}

// eventNotes maps the prefixes of stored history notes to catalog keys. No prefix starts with another.
var eventNotes = map[string]string{
	"to ": "way.note-to", "as message ": "way.note-as", "from folder ": "way.note-from-folder", "moved to folder ": "way.note-to-folder",
	"with the domain to another account, as message ": "way.note-reassigned",
}

// eventText returns the details of a history event in the page's language.
func eventText(v *web.Request, e *wire.HistoryEvent) string {
	switch e.What {
	case "delivered":
		return e.Words
	case "tried":
		return v.Diagnostic(e.Words)
	case "returned":
		if e.By == "" {
			return v.Diagnostic(e.Words)
		}
		return e.Words // a remote reply or an operator's reason
	case "forwarded", "copied", "collected", "deleted":
		for prefix, key := range eventNotes {
			if value, ok := strings.CutPrefix(e.Words, prefix); ok {
				return v.Text(key, "value", value)
			}
		}
		return reasonText(v, "", e.Words)
	case "released":
		if reason, id, ok := strings.Cut(e.Words, "forwarded as message "); ok {
			return reason + v.Text("way.note-forwarded", "value", id)
		}
	}
	return reasonText(v, e.By, e.Words)
}

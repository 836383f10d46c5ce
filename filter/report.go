package filter

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Anybody can make a message look like a bounce. The functions in this file therefore only excuse what cannot harm
// the recipient.

// isReport reports whether the message presents itself as a bounce, read receipt or abuse report.
func (sc *messageScan) isReport() bool {
	return sc.view.Header.Get("X-Failed-Recipients") != "" || sc.isFromMailbox("mailer-daemon") ||
		slices.ContainsFunc(sc.view.Parts, func(p mimeparse.PartInfo) bool {
			switch p.Type {
			case "multipart/report", "message/delivery-status", "message/global-delivery-status",
				"message/disposition-notification", "message/global-disposition-notification", "message/feedback-report":
				return true
			}
			return false
		})
}

// mayTruncateOriginal reports whether a message attached to this one may have been truncated by the server that
// returned it.
func (sc *messageScan) mayTruncateOriginal() bool {
	return sc.client.From == "" || sc.isFromMailbox("postmaster") || sc.isReport()
}

// isFromMailbox reports whether the From header has the given local part.
func (sc *messageScan) isFromMailbox(local string) bool {
	return slices.ContainsFunc(sc.view.Header.Addresses("From"), func(a mimeparse.Address) bool {
		name, _, _ := strings.Cut(a.Addr, "@")
		return strings.EqualFold(name, local) || strings.EqualFold(a.Name, local)
	})
}

// hasTruncatedOriginal reports whether the only structural defect of v can be explained by a returned message that
// ends before its first boundary. Both interpretations of such a message are still inspected.
func (sc *messageScan) hasTruncatedOriginal(v *mimeparse.Summary) bool {
	return v.Anomalies.Has(mimeparse.NoBoundary) && !v.Anomalies.Uninspected() && sc.mayTruncateOriginal() &&
		slices.ContainsFunc(v.Parts, func(p mimeparse.PartInfo) bool { return p.Kind == mimeparse.NestedMessage })
}

// originalTracker finds the parts that belong to an attached message.
type originalTracker struct {
	inside bool
	depth  int // of the outermost attached message
}

// contains reports whether p is, or is part of, an attached message. It must be called for each part in order.
func (t *originalTracker) contains(p *mimeparse.Part, names []string) bool {
	if t.inside = t.inside && p.Depth > t.depth; !t.inside && p.Kind == mimeparse.NestedMessage {
		t.inside, t.depth = true, p.Depth
	}
	return t.inside || strings.HasPrefix(p.Type, "message/") || p.Type == "text/rfc822-headers" ||
		len(names) > 0 && strings.HasSuffix(strings.ToLower(names[0]), ".eml")
}

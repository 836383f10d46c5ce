package classifier

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// reportDiscount is subtracted from the score of an automatic report. Anybody can give spam the form of a report, so
// a report whose own text is clearly spam still scores as spam.
const reportDiscount = 0.5

// reportPartTypes maps the media type of a machine-readable part to the kind of report that contains it.
var reportPartTypes = map[string]string{
	"message/delivery-status":                 "bounce",       // RFC 3464
	"message/global-delivery-status":          "bounce",       // RFC 6533
	"message/disposition-notification":        "read receipt", // RFC 8098
	"message/global-disposition-notification": "read receipt", // RFC 6533
	"message/feedback-report":                 "abuse report", // RFC 5965
	"application/tlsrpt+gzip":                 "TLS report",   // RFC 8460
	"application/tlsrpt+json":                 "TLS report",
}

// reportKind returns the kind of automatic report that msg is, such as "bounce", or "" if it is none.
func reportKind(msg *mimeparse.Summary) string {
	for i := range msg.Parts[:originalIndex(msg)] {
		if kind := reportPartTypes[msg.Parts[i].Type]; kind != "" {
			return kind
		}
	}
	switch h := msg.Header; {
	case h.Get("X-Failed-Recipients") != "" || isFromMailSystem(h): // qmail, Exim and others may send no DSN part
		return "bounce"
	case len(msg.Parts) > 0 && msg.Parts[0].Type == "multipart/report":
		return "report"
	case len(msg.Parts) > len(msg.Texts) && strings.Contains(strings.ToLower(h.Decoded("Subject")), "report domain:"): // RFC 7489, section 7.2.1.1
		return "DMARC report"
	}
	return ""
}

// isFromMailSystem reports whether the author is one of the addresses from which mail servers send bounces.
func isFromMailSystem(h mimeparse.Header) bool {
	from := strings.ReplaceAll(strings.ReplaceAll(strings.ToLower(h.Get("From")), "-", ""), "_", "")
	return strings.Contains(from, "mailerdaemon") || strings.Contains(from, "postmaster") || strings.HasSuffix(from, "<>")
}

// originalIndex returns the index of the first part that is an attached message, or len(msg.Parts).
func originalIndex(msg *mimeparse.Summary) int {
	i := slices.IndexFunc(msg.Parts, func(p mimeparse.PartInfo) bool { return p.Kind == mimeparse.NestedMessage })
	if i < 0 {
		return len(msg.Parts)
	}
	return i
}

// reportText returns the texts of a report up to the original message, which may be attached or quoted.
func reportText(msg *mimeparse.Summary) (texts []mimeparse.Text) {
	original := originalIndex(msg)
	for _, t := range msg.Texts {
		if t.Part > original {
			break
		}
		end := quotedHeaderOffset(t.Text)
		if len(texts) == 0 && strings.TrimSpace(t.Text[:end]) == "" { // a report starts with an explanation
			end = len(t.Text)
		}
		texts = append(texts, mimeparse.Text{Part: t.Part, HTML: t.HTML, Text: t.Text[:end]})
		if end < len(t.Text) {
			break
		}
	}
	return texts
}

// quotedHeaderOffset returns the offset of the first line of text that is a trace or identification header field,
// or len(text).
func quotedHeaderOffset(text string) int {
	offset := 0
	for line := range strings.Lines(text) {
		if name, _, ok := strings.Cut(line[:min(len(line), 24)], ":"); ok {
			switch strings.ToLower(strings.TrimLeft(name, " \t>|")) {
			case "received", "return-path", "message-id", "dkim-signature", "mime-version":
				return offset
			}
		}
		offset += len(line)
	}
	return len(text)
}

package mailview

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// maxSearchBytes limits how much of a message's text is searched.
const maxSearchBytes = 1 << 20

// Search is a case-insensitive search for words in messages.
type Search struct {
	terms []string
	scope string
}

// NewSearch returns a search for messages that contain all the words in query. scope is "from", "to", "subject" or
// "text", or empty to search all of them.
func NewSearch(query, scope string) Search {
	return Search{strings.Fields(strings.ToLower(query)), scope}
}

// Fields returns the names of the header fields that suffice for Matches and ReadHeader, or nil if the search may need
// the whole message.
func (s Search) Fields() []string {
	if len(s.terms) > 0 && (s.scope == "" || s.scope == "text") {
		return nil
	}
	return ListFields()
}

// Matches reports whether m contains all the search terms. from and to are the envelope sender and recipient. It
// reads only as much of the message as necessary.
func (s Search) Matches(m *mimeparse.Message, from, to string) bool {
	missing := slices.Clone(s.terms)
	match := func(scope string, texts ...string) bool {
		if len(missing) > 0 && (s.scope == "" || s.scope == scope) {
			text := strings.ToLower(strings.Join(texts, "\n"))
			missing = slices.DeleteFunc(missing, func(w string) bool { return strings.Contains(text, w) })
		}
		return len(missing) == 0
	}
	h := decodeRawFields(m.Header)
	if len(missing) == 0 || match("subject", h.Decoded("Subject")) || match("from", from, h.Decoded("From")) || match("to", to, h.Decoded("To"), h.Decoded("Cc")) {
		return true
	}
	if s.scope != "" && s.scope != "text" {
		return false
	}
	remaining := maxSearchBytes
	for p := range walk(m) {
		text := ""
		if p.isInlineText() || p.isCalendar() {
			text, _ = p.readText(remaining)
		}
		size := len(text)
		if p.mediaType == "text/html" {
			text, _ = (&document{source: text}).text(remaining)
		}
		if match("text", text) || p.isAttachment() && match("text", p.displayName()) {
			return true
		}
		if remaining -= size; remaining <= 0 {
			break
		}
	}
	return false
}

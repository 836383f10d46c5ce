package mailview

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// maxSearchBytes is how many bytes of a message's text are looked through.
const maxSearchBytes = 1 << 20

// Search is words that somebody looks for.
type Search struct {
	terms []string
	scope string
}

// NewSearch looks for all of some words. in is from, to, subject or text; empty: they may stand anywhere.
func NewSearch(query, scope string) Search {
	return Search{strings.Fields(strings.ToLower(query)), scope}
}

// Matches reports whether a message has them; from and to are those of its envelope. It reads no further than
// it must.
func (s Search) Matches(m *mimeparse.Message, from, to string) bool {
	missing := slices.Clone(s.terms)
	match := func(scope string, texts ...string) bool {
		if len(missing) > 0 && (s.scope == "" || s.scope == scope) {
			text := strings.ToLower(strings.Join(texts, "\n"))
			missing = slices.DeleteFunc(missing, func(w string) bool { return strings.Contains(text, w) })
		}
		return len(missing) == 0
	}
	h := m.Header
	if len(missing) == 0 || match("subject", h.Decoded("Subject")) || match("from", from, h.Decoded("From")) || match("to", to, h.Decoded("To"), h.Decoded("Cc")) {
		return true
	}
	if s.scope != "" && s.scope != "text" {
		return false
	}
	remaining := maxSearchBytes
	for p := range walk(m) {
		text := ""
		if p.isInlineText() {
			text = p.ReadText(remaining).Text
		}
		if match("text", append(p.Names(), text)...) {
			return true
		}
		if remaining -= len(text); remaining <= 0 {
			break
		}
	}
	return false
}

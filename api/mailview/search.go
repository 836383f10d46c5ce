package mailview

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// maxSearched is how many bytes of a message's text are looked through.
const maxSearched = 1 << 20

// Search is words that somebody looks for.
type Search struct {
	words []string
	in    string
}

// NewSearch looks for all of some words. in is from, to, subject or text; empty: they may stand anywhere.
func NewSearch(words, in string) Search { return Search{strings.Fields(strings.ToLower(words)), in} }

// Finds reports whether a message has them; from and to are those of its envelope. It reads no further than
// it must.
func (s Search) Finds(m *mimeparse.Message, from, to string) bool {
	missing := slices.Clone(s.words)
	look := func(where string, texts ...string) bool {
		if len(missing) > 0 && (s.in == "" || s.in == where) {
			text := strings.ToLower(strings.Join(texts, "\n"))
			missing = slices.DeleteFunc(missing, func(w string) bool { return strings.Contains(text, w) })
		}
		return len(missing) == 0
	}
	h := m.Header
	if len(missing) == 0 || look("subject", h.Decoded("Subject")) || look("from", from, h.Decoded("From")) || look("to", to, h.Decoded("To"), h.Decoded("Cc")) {
		return true
	}
	if s.in != "" && s.in != "text" {
		return false
	}
	left := maxSearched
	for p := range walk(m) {
		text := ""
		if p.isRead() {
			text = p.ReadText(left).Text
		}
		if look("text", append(p.Names(), text)...) {
			return true
		}
		if left -= len(text); left <= 0 {
			break
		}
	}
	return false
}

package listing

import (
	"bytes"
	"io"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// Limits of a preview, which only needs to make a message recognizable.
const (
	maxPeekBytes     = 1 << 20 // read from the message
	maxPeekTextBytes = 4 << 10 // decoded from one text part
	maxPreviewBytes  = 300     // returned as the preview
)

// Preview returns the start of a message's text, and a header that has at least the named fields. After an error the
// results hold what could be read.
func Preview(rd spool.Reader, m *spool.Message, names ...string) (mimeparse.Header, string, error) {
	if s := Lookup(rd, m); s.Covers(names...) && s.hasPreview {
		return s.parseHeader(), s.preview, nil
	}
	content, err := rd.Open(m)
	if err != nil {
		return nil, "", err
	}
	defer content.Close()
	parsed := mimeparse.Open(io.LimitReader(content, maxPeekBytes), mimeparse.Primary)
	text := readPreview(parsed)
	return parsed.Header, text, parsed.Err()
}

// setPreview stores the preview of body, and returns a reader of the whole body.
func (r *record) setPreview(body io.Reader) (io.Reader, error) {
	var consumed bytes.Buffer
	parsed := mimeparse.Open(io.TeeReader(io.LimitReader(body, maxPeekBytes), &consumed), mimeparse.Primary)
	// Near the limit, the preview would depend on the length of a message's PrependHeaders.
	if text := readPreview(parsed); consumed.Len() < maxPeekBytes-spool.MaxPrependBytes {
		r.preview, r.hasPreview = text, true
	}
	return io.MultiReader(&consumed, body), parsed.Err()
}

func readPreview(m *mimeparse.Message) string {
	for p := m.Next(); p != nil; p = m.Next() {
		if !p.IsText() {
			continue
		}
		if words := strings.Fields(p.ReadText(maxPeekTextBytes).Text); len(words) > 0 {
			return mail.Shorten(strings.Join(words, " "), maxPreviewBytes, "…")
		}
	}
	return ""
}

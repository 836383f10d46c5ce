package queues

import (
	"fmt"
	"io"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/listing"
)

// maxPlainTextBytes limits the text that writePlain extracts from a message.
const maxPlainTextBytes = 64 << 10

// writePlain writes the decoded text of a message, followed by the names of its images and attachments. It uses the
// HTML parts only if there is no plain text.
func writePlain(w io.Writer, r io.Reader) error {
	m := mimeparse.Open(r, mimeparse.Primary)
	var plain, html, attachments []string
	remaining := maxPlainTextBytes
	for p := m.Next(); p != nil; p = m.Next() {
		names := p.Names()
		switch {
		case p.Kind != mimeparse.Leaf:
		case !p.IsText() || p.Disposition == "attachment" || len(names) > 0:
			attachments = append(attachments, strings.Join(append(names, p.Type), ", "))
		case remaining > 0:
			t := p.ReadText(remaining)
			remaining -= len(t.Text)
			if t.HTML {
				html = append(html, t.Text)
			} else {
				plain = append(plain, t.Text)
			}
		}
	}
	text := strings.TrimSpace(strings.Join(plain, "\n\n"))
	if text == "" {
		text = strings.TrimSpace(strings.Join(html, "\n\n"))
	}
	if remaining <= 0 {
		text += "\n\n[truncated]"
	}
	for _, f := range attachments {
		text += "\n[attachment: " + f + "]"
	}
	if _, err := fmt.Fprintln(w, text); err != nil {
		return err
	}
	return m.Err()
}

// addHeaderFields copies a message's From, Subject and Message-ID headers to out. It leaves them empty if the
// message cannot be read.
func (h *MessageHandler) addHeaderFields(m *spool.Message, out *wire.Message) {
	header, _ := listing.Header(h.Node.Spool(), m, "From", "Subject", "Message-ID")
	out.From, out.Subject, out.MessageID = header.Decoded("From"), header.Decoded("Subject"), strings.TrimSpace(header.Get("Message-ID"))
}

// Package mailview parses messages for display in webmail, and composes messages from drafts. Read extracts the
// text and attachment list, a Sanitizer renders a message as an HTML Page, a Search matches messages against search
// terms, and Compose builds a Message.
//
// Folders and authorization are left to the API handlers. Even a malformed message yields something to display, and
// memory use is bounded. Reading a message fails only if the underlying reader fails.
package mailview

import (
	"cmp"
	"io"
	"iter"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/api/wire"
	"bsmtpd/filter/attachment"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Limits on what is returned for one message.
const (
	maxTextBytes       = 256 << 10 // applies separately to plain text and to text extracted from HTML
	maxHTMLSourceBytes = 4 << 20   // HTML from which text is extracted
	maxAttachments     = 500
	maxHeaderAddresses = 100 // per header field
	maxSubject         = 500 // bytes
	maxName            = 255 // bytes in a display name, address or file name
)

// sanitizeLine converts untrusted text to a single line of at most maxBytes. It removes control characters,
// including bidirectional controls.
func sanitizeLine(s string, maxBytes int) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r):
			return -1
		}
		return r
	}, mail.Truncate(s, maxBytes)))
}

func correspondents(h mimeparse.Header, field string) (out []wire.Correspondent) {
	addrs := h.Addresses(field)
	for _, a := range addrs[:min(len(addrs), maxHeaderAddresses)] {
		out = append(out, wire.Correspondent{Name: sanitizeLine(a.Name, maxName), Address: sanitizeLine(a.Addr, maxName)})
	}
	return out
}

// OmitsAddresses reports whether Read shortens an address list of the header.
func OmitsAddresses(h mimeparse.Header) bool {
	return slices.ContainsFunc([]string{"To", "Cc", "Bcc", "Reply-To"}, func(field string) bool { return len(h.Addresses(field)) > maxHeaderAddresses })
}

// ListFields returns the names of the header fields that suffice for ReadHeader, for DraftKey and to identify a message.
func ListFields() []string {
	return []string{"Subject", "From", "To", "Cc", "Content-Type", "Message-ID", draftField}
}

// ReadHeader sets the Subject, To and From of out from a message header. If the header has no From address,
// out.From is unchanged.
func ReadHeader(h mimeparse.Header, out *wire.MailSummary) {
	h = decodeRawFields(h)
	out.Subject, out.To = sanitizeLine(h.Decoded("Subject"), maxSubject), correspondents(h, "To")
	if from := correspondents(h, "From"); len(from) > 0 {
		out.From = from[0]
	}
}

// reader collects the text and the attachments of a message for Read.
type reader struct {
	out         *wire.MailMessage
	outline     outline
	sizes       []*int64 // of out.Files; a container's size is known only after its parts
	description string   // of out.Event

	plainBudget, htmlBudget, sourceBudget int // bytes remaining
}

// Read fills out with the header fields, text and attachment list of m. The caller must not have called m.Next.
// Of alternative versions, the text is the plain one.
func Read(m *mimeparse.Message, out *wire.MailMessage) error { return readParts(m, out, false) }

// ReadAsDisplayed is like Read, but takes the text from the version that webmail displays, which is the HTML one. It
// is for replies and forwards, because the plain version may say only "this message needs HTML".
func ReadAsDisplayed(m *mimeparse.Message, out *wire.MailMessage) error {
	return readParts(m, out, true)
}

func readParts(m *mimeparse.Message, out *wire.MailMessage, preferHTML bool) error {
	h := decodeRawFields(m.Header)
	ReadHeader(h, &out.MailSummary)
	out.Cc, out.Bcc, out.ReplyTo = correspondents(h, "Cc"), correspondents(h, "Bcc"), correspondents(h, "Reply-To")
	r := reader{out: out, plainBudget: maxTextBytes, htmlBudget: maxTextBytes, sourceBudget: maxHTMLSourceBytes}
	for p := range walk(m) {
		if p.embedded && r.plainBudget > 0 {
			r.plainBudget -= r.outline.addHeader(p)
		}
		r.outline.add(p, r.readSegment(p))
		r.noteSecurity(p)
		if p.isAttachment() {
			out.HasAttachment = out.HasAttachment || p.isAttachedFile()
			r.addFile(p)
		}
		out.Cut = out.Cut || p.truncated
	}
	for i, size := range r.sizes {
		out.Files[i].Size = *size
	}
	var texts []string
	for _, s := range r.outline.segments(preferHTML) {
		if s.hasText() {
			texts = append(texts, strings.TrimRight(strings.TrimLeft(s.text, "\n"), " \t\n"))
		}
	}
	out.Text = cmp.Or(strings.Join(texts, "\n\n"), strings.TrimSpace(r.description))
	return m.Err()
}

// readSegment returns the text of a part, if it has any.
func (r *reader) readSegment(p *part) (s segment) {
	complete := true
	switch {
	case p.isCalendar() && r.out.Event == nil:
		calendar, _ := p.readText(maxCalendarBytes)
		r.out.Event, r.description = parseEvent(calendar)
	case !p.isInlineText():
		r.out.HTML = r.out.HTML || p.isInlineImage()
	case p.mediaType == "text/html":
		source, wholeSource := p.readText(max(r.sourceBudget, 0))
		d := parseDocument(source)
		s.text, complete = d.text(r.htmlBudget)
		s.document, complete = &document{}, complete && wholeSource
		r.sourceBudget, r.htmlBudget = r.sourceBudget-len(source), r.htmlBudget-len(s.text)
		r.out.HTML, r.out.Pictures = true, r.out.Pictures || d.hasRemoteImages()
	default:
		s.text, complete = p.readText(max(r.plainBudget, 0))
		r.plainBudget -= len(s.text)
	}
	r.out.Cut = r.out.Cut || !complete
	return s
}

// noteSecurity records whether the message itself, rather than an attached one, is signed or encrypted.
func (r *reader) noteSecurity(p *part) {
	switch {
	case p.within != 0:
	case p.wrapper == attachment.SignedData || p.mediaType == "multipart/signed":
		r.out.Signed = true
	case p.mediaType == "multipart/encrypted":
		r.out.Encrypted = true
	case strings.HasSuffix(p.mediaType, "pkcs7-mime") && p.number == 1:
		r.out.Encrypted = slices.Contains([]string{"", "enveloped-data", "authenveloped-data"}, strings.ToLower(p.mime.Param("smime-type")))
	}
}

func (r *reader) addFile(p *part) {
	if len(r.out.Files) == maxAttachments {
		r.out.Cut = true
		return
	}
	if p.kind == mimeparse.Leaf && p.wrapper == attachment.NoWrapper {
		io.Copy(io.Discard, p.content) // the message reports read errors
	}
	r.out.Files = append(r.out.Files, p.file())
	r.sizes = append(r.sizes, p.content.n)
}

// file describes an attachment, without its size. The result does not keep the part's header in memory.
func (p *part) file() wire.Attachment {
	f := wire.Attachment{Part: p.number, Within: p.within, Name: strings.Clone(p.fileName()), Type: strings.Clone(sanitizeLine(p.mediaType, maxName))}
	if name := p.displayName(); name != f.Name {
		f.DisplayName = strings.Clone(name)
	}
	return f
}

// Attachments yields the name, type and content of each file that a copy of the message needs. An attached message
// or a winmail.dat file is one file. A message in smime.p7m yields its own attachments instead of that file.
func Attachments(m *mimeparse.Message) iter.Seq2[wire.Attachment, io.Reader] {
	return func(yield func(wire.Attachment, io.Reader) bool) {
		for p := range walk(keepFilesWhole(m)) {
			if !p.isAttachment() || p.number == 1 && p.wrapper == attachment.SignedData {
				continue
			}
			if f := p.file(); !yield(wire.Attachment{Name: f.Name, Type: f.Type}, p.content) {
				return
			}
			io.Copy(io.Discard, p.content) // keeps a container closed
		}
	}
}

// Attachment returns the content and file name of the part with the given number. content is nil if there is no
// such part. If the content ends prematurely, m.Err returns the error.
func Attachment(m *mimeparse.Message, number int) (content io.Reader, name string) {
	w := walker{skip: func(container int) bool { return container != number/innerBase }}
	w.yield = func(p *part) bool {
		if p.number == number && p.kind != mimeparse.Multipart && p.kind != mimeparse.Outside {
			content, name = p.content, p.fileName()
		}
		return p.number != number
	}
	w.walkMessage(m, &part{})
	return content, name
}

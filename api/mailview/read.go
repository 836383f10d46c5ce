// Package mailview parses messages for display in webmail, and composes messages from drafts. Read extracts the
// text and attachment list, a Sanitizer renders a message as an HTML Page, a Search matches messages against search
// terms, and Compose builds a Message.
//
// Folders and authorization are left to the API handlers. Even a malformed message yields something to display, and
// memory use is bounded. Reading a message fails only if the underlying reader fails.
package mailview

import (
	"cmp"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/api/wire"
	"bsmtpd/mail/mimeparse"
)

// Limits on what is returned for one message.
const (
	maxTextBytes       = 256 << 10 // applies separately to plain text and to text extracted from HTML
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
	}, truncate(s, maxBytes)))
}

func truncate(s string, maxBytes int) string {
	return strings.ToValidUTF8(s[:min(len(s), maxBytes)], "")
}

func correspondents(h mimeparse.Header, field string) (out []wire.Correspondent) {
	addrs := h.Addresses(field)
	for _, a := range addrs[:min(len(addrs), maxHeaderAddresses)] {
		out = append(out, wire.Correspondent{Name: sanitizeLine(a.Name, maxName), Address: sanitizeLine(a.Addr, maxName)})
	}
	return out
}

// ReadHeader sets the Subject, To and From of out from a message header. If the header has no From address,
// out.From is unchanged.
func ReadHeader(h mimeparse.Header, out *wire.LetterHead) {
	out.Subject, out.To = sanitizeLine(h.Decoded("Subject"), maxSubject), correspondents(h, "To")
	if from := correspondents(h, "From"); len(from) > 0 {
		out.From = from[0]
	}
}

// segment is a piece of displayable text from a message.
type segment struct {
	text         string
	html         bool
	group        int  // part number of the enclosing multipart/alternative; 0 if there is none
	outsideParts bool // the text is outside all MIME parts, as in a preamble
}

// numberedPart is a MIME part with its position in the message.
type numberedPart struct {
	*mimeparse.Part
	number   int  // starts at 1
	group    int  // see segment.group
	embedded bool // the part's header is the header of an embedded message
}

// walk yields the MIME parts of a message in order.
func walk(m *mimeparse.Message) iter.Seq[numberedPart] {
	return func(yield func(numberedPart) bool) {
		type alternative struct{ number, depth int }
		var enclosing []alternative // stack of enclosing multipart/alternative parts
		v := numberedPart{}
		for p := m.Next(); p != nil; p = m.Next() {
			for len(enclosing) > 0 && enclosing[len(enclosing)-1].depth >= p.Depth {
				enclosing = enclosing[:len(enclosing)-1]
			}
			v.Part, v.number, v.group = p, v.number+1, 0
			if len(enclosing) > 0 {
				v.group = enclosing[len(enclosing)-1].number
			}
			if !yield(v) {
				return
			}
			if v.embedded = p.Kind == mimeparse.NestedMessage; p.Kind == mimeparse.Multipart && p.Type == "multipart/alternative" {
				enclosing = append(enclosing, alternative{v.number, p.Depth})
			}
		}
	}
}

// isInlineText reports whether the part is displayed as text. This includes the reports in DSNs, and a multipart in
// which no parts were found.
func (p numberedPart) isInlineText() bool {
	if p.Kind != mimeparse.Leaf || p.Disposition == "attachment" {
		return p.Kind == mimeparse.Outside
	}
	return p.IsText() || strings.HasPrefix(p.Type, "multipart/") ||
		slices.Contains([]string{"message/delivery-status", "text/rfc822-headers", "text/enriched"}, p.Type)
}

// isAttachment reports whether the part is offered for download. A text part with a file name can be both inline
// text and an attachment.
func (p numberedPart) isAttachment() bool {
	return p.Kind == mimeparse.Leaf && (!p.isInlineText() || len(p.Names()) > 0)
}

// fileName returns a safe file name for the part, without directories or characters that could disguise the name.
// It generates a name if the part has none.
func (p numberedPart) fileName() string {
	for _, name := range p.Names() {
		name = name[strings.LastIndexAny(name, `/\`)+1:]
		if name = strings.Trim(sanitizeLine(name[max(0, len(name)-maxName):], maxName), ". "); name != "" { // keep the end, which has the extension
			return name
		}
	}
	extensions := map[string]string{"image/png": ".png", "image/jpeg": ".jpg", "image/gif": ".gif", "application/pdf": ".pdf", "text/calendar": ".ics", "text/plain": ".txt"}
	return fmt.Sprintf("part-%d%s", p.number, cmp.Or(extensions[p.Type], ".bin"))
}

// headerSegment returns the header summary that is displayed before the text of an embedded message.
func (p numberedPart) headerSegment() segment {
	text := "----------"
	for _, name := range []string{"From", "To", "Date", "Subject"} {
		if value := sanitizeLine(p.Header.Decoded(name), maxSubject); value != "" {
			text += "\n" + name + ": " + value
		}
	}
	return segment{text: text}
}

// selectAlternatives keeps only the preferred format of each multipart/alternative that offers it. It also drops
// blank segments, and drops text outside the MIME parts unless there is no other text.
func selectAlternatives(segments []segment, preferHTML bool) (out []segment) {
	segments = slices.DeleteFunc(segments, func(p segment) bool { return strings.TrimSpace(p.text) == "" })
	hasPreferred, hasParts := map[int]bool{}, false
	for _, p := range segments {
		hasPreferred[p.group] = hasPreferred[p.group] || p.html == preferHTML && !p.outsideParts
		hasParts = hasParts || !p.outsideParts
	}
	for _, p := range segments {
		if !(p.outsideParts && hasParts) && (p.group == 0 || p.html == preferHTML || !hasPreferred[p.group]) {
			out = append(out, p)
		}
	}
	return out
}

// textCollector accumulates the text parts of a message for Read.
type textCollector struct {
	out                     *wire.Letter
	segments                []segment
	plainBudget, htmlBudget int // bytes remaining
}

// Read fills out with the header fields, text and attachment list of m. The caller must not have called m.Next.
func Read(m *mimeparse.Message, out *wire.Letter) error {
	ReadHeader(m.Header, &out.LetterHead)
	out.Cc, out.ReplyTo = correspondents(m.Header, "Cc"), correspondents(m.Header, "Reply-To")
	c := textCollector{out: out, plainBudget: maxTextBytes, htmlBudget: maxTextBytes}
	for p := range walk(m) {
		if p.embedded && c.plainBudget > 0 {
			c.segments = append(c.segments, p.headerSegment())
			c.plainBudget -= len(c.segments[len(c.segments)-1].text)
		}
		size := 0
		if p.isInlineText() {
			size = c.addText(p)
		}
		switch {
		case !p.isAttachment():
		case len(out.Files) == maxAttachments:
			out.Cut = true
		default:
			rest, _ := io.Copy(io.Discard, p) // m.Err reports read errors
			out.Files = append(out.Files, wire.LetterFile{Part: p.number, Name: p.fileName(), Type: sanitizeLine(p.Type, maxName), Size: int64(size) + rest})
		}
	}
	var texts []string
	for _, p := range selectAlternatives(c.segments, false) {
		texts = append(texts, strings.TrimRight(strings.TrimLeft(p.text, "\n"), " \t\n"))
	}
	out.Text = strings.Join(texts, "\n\n")
	out.Cut = out.Cut || m.Anomalies().Has(mimeparse.LongText)
	return m.Err()
}

// addText appends the text of a part and returns its approximate size in bytes.
func (c *textCollector) addText(p numberedPart) int {
	remaining := &c.plainBudget
	if p.Type == "text/html" {
		remaining, c.out.HTML = &c.htmlBudget, true
	}
	if *remaining <= 0 {
		c.out.Cut = true
		return 0
	}
	t := p.ReadText(*remaining)
	*remaining -= len(t.Text)
	c.segments = append(c.segments, segment{t.Text, t.HTML, p.group, p.Kind == mimeparse.Outside})
	for _, l := range t.Links {
		c.out.Pictures = c.out.Pictures || l.Tag == "img" && remoteImageURL(l.URL) != ""
	}
	return len(t.Text)
}

// Attachment returns the content and file name of the part with the given number. content is nil if there is no
// such part. If the content ends prematurely, m.Err returns the error.
func Attachment(m *mimeparse.Message, number int) (content io.Reader, name string) {
	for p := range walk(m) {
		if p.number == number && p.Kind == mimeparse.Leaf {
			return p.Part, p.fileName()
		}
		if p.number >= number {
			break
		}
	}
	return nil, ""
}

// Package mailview turns messages into what webmail shows, and what people type there into messages.
//
// It knows nothing of folders, or of who asks: that is the API's. Whatever a message is, something of it
// is shown, and memory is bounded; errors are those of the reader that has its text.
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

// Bounds of what is told of one message.
const (
	maxTextBytes       = 256 << 10 // bytes of its plain texts, and as many of those in HTML
	maxAttachments     = 500
	maxHeaderAddresses = 100 // of one field
	maxSubject         = 500 // bytes
	maxName            = 255 // bytes of somebody's name, of an address, or of a file's name
)

// sanitizeLine makes a stranger's text one line of at most so many bytes, without what turns it around.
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

// ReadHeader fills in what a header tells. An author that it does not name stays who he was.
func ReadHeader(h mimeparse.Header, out *wire.LetterHead) {
	out.Subject, out.To = sanitizeLine(h.Decoded("Subject"), maxSubject), correspondents(h, "To")
	if from := correspondents(h, "From"); len(from) > 0 {
		out.From = from[0]
	}
}

// segment is a text that people read.
type segment struct {
	text         string
	html         bool
	group        int  // the multipart/alternative that it is in; 0: none
	outsideParts bool // it stands outside of all parts
}

// numberedPart is a part, and its place in the message.
type numberedPart struct {
	*mimeparse.Part
	number   int  // from 1
	group    int  // see piece
	embedded bool // its header is that of a message in the message
}

// walk gives the parts of a message.
func walk(m *mimeparse.Message) iter.Seq[numberedPart] {
	return func(yield func(numberedPart) bool) {
		type alternative struct{ number, depth int }
		var enclosing []alternative // the alternatives that a part is in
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

// isInlineText says that a part is shown as text: also the reports in notifications, and a multipart
// whose parts are not found.
func (p numberedPart) isInlineText() bool {
	if p.Kind != mimeparse.Leaf || p.Disposition == "attachment" {
		return p.Kind == mimeparse.Outside
	}
	return p.IsText() || strings.HasPrefix(p.Type, "multipart/") ||
		slices.Contains([]string{"message/delivery-status", "text/rfc822-headers", "text/enriched"}, p.Type)
}

// isAttachment says that it can be saved. A text with a name is both.
func (p numberedPart) isAttachment() bool {
	return p.Kind == mimeparse.Leaf && (!p.isInlineText() || len(p.Names()) > 0)
}

// fileName is one that leads to no other folder, and hides nothing of itself.
func (p numberedPart) fileName() string {
	for _, name := range p.Names() {
		name = name[strings.LastIndexAny(name, `/\`)+1:]
		if name = strings.Trim(sanitizeLine(name[max(0, len(name)-maxName):], maxName), ". "); name != "" { // its end says what it is
			return name
		}
	}
	extensions := map[string]string{"image/png": ".png", "image/jpeg": ".jpg", "image/gif": ".gif", "application/pdf": ".pdf", "text/calendar": ".ics", "text/plain": ".txt"}
	return fmt.Sprintf("part-%d%s", p.number, cmp.Or(extensions[p.Type], ".bin"))
}

// headerSegment stands before the text of a message in the message.
func (p numberedPart) headerSegment() segment {
	text := "----------"
	for _, name := range []string{"From", "To", "Date", "Subject"} {
		if value := sanitizeLine(p.Header.Decoded(name), maxSubject); value != "" {
			text += "\n" + name + ": " + value
		}
	}
	return segment{text: text}
}

// selectAlternatives leaves out what a message says a second time, in the form that is not wanted.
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

// textCollector is a message on its way to a wire.Letter.
type textCollector struct {
	out                     *wire.Letter
	segments                []segment
	plainBudget, htmlBudget int // bytes that may still come
}

// Read fills in all that the text of a message tells, of which no part was asked for yet.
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
			rest, _ := io.Copy(io.Discard, p) // the message has the error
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

// addText takes that of a part, and says about how long it was.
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

// Attachment finds an attachment by its number; nil: there is none. Where it ends early, the message has an error.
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

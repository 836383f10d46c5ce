package mailview

import (
	"bytes"
	"io"
	"iter"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/attachment"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/tnef"
)

// Limits for opening the containers in a message: attached messages, signed data and winmail.dat files. A container
// that exceeds them can still be downloaded.
const (
	maxContainerDepth = 10
	maxParts          = 2 * mimeparse.MaxParts // in all containers together
	maxTNEFBytes      = 32 << 20               // size of a winmail.dat file, which is unpacked in memory
	maxTNEFBodyBytes  = 8 * maxHTMLBytes       // decompressed size of all bodies in winmail.dat files
)

// innerBase separates the two kinds of part numbers. The MIME parts of a message and of its attached messages count
// from 1; the API has always numbered them so. The parts in any other container with the number n, at any depth,
// count from n*innerBase+1. No other number depends on opening such a container.
const innerBase = 100_000

// IsInner reports whether a part number denotes a file in a container such as winmail.dat, which Attachment may keep
// in memory.
func IsInner(number int) bool { return number > innerBase }

// part is a MIME part, or the body or an attachment in a winmail.dat file.
type part struct {
	number int // see innerBase
	within int // number of the enclosing container, or 0
	depth  int // nesting level, counted through containers

	kind        mimeparse.Kind
	header      mimeparse.Header
	mediaType   string
	disposition string
	charset     string // as declared
	lastCharset string // the most recent charset declared in the message, for file names that have none
	names       []string
	mime        *mimeparse.Part // nil in a winmail.dat file
	data        []byte          // content of an attachment in a winmail.dat file

	unsafeName bool // see checkName
	isTyped    bool // the part is an attached message with a Content-Type field
	embedded   bool // header is the header of an attached message
	wrapper    attachment.Wrapper
	precedesUU bool // the part is the blank text before its uuencoded content, which is the next part
	truncated  bool // content is only the start of the part, or further parts are omitted

	// content reads the decoded content. A container is not opened after it has been read from.
	content *countingReader
}

// countingReader counts the bytes that are read from a reader.
type countingReader struct {
	r io.Reader
	n *int64 // allocated separately, so that it can outlive the reader
}

func newCountingReader(r io.Reader) *countingReader { return &countingReader{r, new(int64)} }

func (c *countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	*c.n += int64(n)
	return n, err
}

// walker visits the parts of a message.
type walker struct {
	yield      func(*part) bool
	skip       func(container int) bool // selects the containers with inner numbers that stay closed; may be nil
	outer      int                      // the last number below innerBase
	inner      int                      // the last number above innerBase
	innerParts int                      // parts so far with such a number
	containers int                      // open containers
	bodyBytes  int                      // see maxTNEFBodyBytes
}

// walk yields the parts of a message in order. The parts in a container follow the container.
func walk(m *mimeparse.Message) iter.Seq[*part] {
	return func(yield func(*part) bool) { (&walker{yield: yield}).walkMessage(m, &part{}) }
}

// hasOuterParts reports whether the parts in a container have numbers below innerBase. The untyped messages in a
// digest do not, because earlier releases counted each as one part.
func (p *part) hasOuterParts() bool {
	return p.number == 0 || p.kind == mimeparse.NestedMessage && !IsInner(p.number) && p.isTyped
}

// newPart returns the next part in a container, or nil if there are too many.
func (w *walker) newPart(container *part, content io.Reader) *part {
	p := &part{within: container.number, depth: container.depth + 1, content: newCountingReader(content)}
	switch {
	case container.number != 0 && container.hasOuterParts() && w.outer >= maxParts:
		return nil
	case container.hasOuterParts():
		w.outer++
		p.number, p.truncated, w.inner = w.outer, w.outer == maxParts, w.outer*innerBase
	case w.innerParts == maxParts:
		return nil
	default:
		w.inner++
		w.innerParts++
		p.number, p.truncated = w.inner, w.innerParts == maxParts
	}
	return p
}

// walkMessage visits the parts of a message in a container. It returns false to end the walk.
func (w *walker) walkMessage(m *mimeparse.Message, container *part) bool {
	embedded, lastCharset := container.kind == mimeparse.NestedMessage, ""
	for mp := m.Next(); mp != nil; mp, embedded = m.Next(), false {
		p := w.newPart(container, mp)
		if p == nil {
			break
		}
		if mimeparse.CharsetName(mp.Charset) != "" {
			lastCharset = mp.Charset
		}
		p.mime, p.kind, p.depth, p.header, p.embedded = mp, mp.Kind, p.depth+mp.Depth, mp.Header, embedded
		p.mediaType, p.disposition, p.charset, p.lastCharset, p.names = mp.Type, mp.Disposition, mp.Charset, lastCharset, mp.Names()
		if mp.IsText() {
			mp.RecordFooter()
		}
		p.correctHeader()
		switch {
		case p.kind == mimeparse.NestedMessage:
			p.isTyped = p.header.Get("Content-Type") != ""
			p.openAttachedMessage()
		case p.isAttachment() && !p.isInlineText():
			p.wrapper = detectWrapper(p, mp.Peek(attachment.HeadSize))
		}
		if p.kind == mimeparse.Leaf && p.isAttachment() {
			p.checkName(p.mime.Type, mp.Peek(attachment.HeadSize))
		}
		if !w.yield(p) || !w.open(p) {
			return false
		}
		if p.kind == mimeparse.NestedMessage || p.wrapper != attachment.NoWrapper {
			io.Copy(io.Discard, p.content) // completes the size; the outermost message reports read errors
		}
	}
	return true
}

// correctHeader handles a MIME part whose header does not describe its content.
func (p *part) correctHeader() {
	switch {
	case p.kind != mimeparse.Leaf:
	case strings.Contains(p.mime.Encoding, "uue") && p.header != nil:
		p.precedesUU = len(bytes.TrimSpace(p.mime.Peek(attachment.HeadSize))) == 0
	case len(p.names) > 0 && p.isInlineText() && isBinary(p.mime):
		p.disposition = "attachment"
	case len(p.names) == 0 && !strings.Contains(p.mediaType, "/") && !isBinary(p.mime): // RFC 2045 section 5.2
		if p.mediaType != "html" {
			p.mediaType = "plain"
		}
		p.mediaType = "text/" + p.mediaType
	}
}

// isBinary reports whether a part's content is not text.
func isBinary(p *mimeparse.Part) bool {
	return !strings.HasPrefix(http.DetectContentType(p.Peek(512)), "text/") && !strings.HasPrefix(mimeparse.CharsetName(p.Charset), "utf-16")
}

// maxSubjectOffset limits how much of an attached message is searched for the subject that names it.
const maxSubjectOffset = 32 << 10

// openAttachedMessage sets the content of an attached message, and adds its subject to its names.
func (p *part) openAttachedMessage() {
	head, _ := io.ReadAll(io.LimitReader(p.mime.Source(), maxSubjectOffset))
	p.content.r = io.MultiReader(bytes.NewReader(head), p.mime.Source())
	subject := decodeRawFields(mimeparse.Open(bytes.NewReader(head), mimeparse.Primary).Header).Decoded("Subject")
	p.names = append(p.names, strings.NewReplacer("/", "-", `\`, "-").Replace(sanitizeLine(subject, maxName/2)))
}

// headerFieldRE matches the start of a MIME entity.
var headerFieldRE = regexp.MustCompile(`^[A-Za-z][\w-]*:`)

// detectWrapper returns the format in which an attachment wraps other parts. head is the start of its content.
func detectWrapper(p *part, head []byte) attachment.Wrapper {
	wrapper := attachment.DetectWrapper(attachment.Attachment{Names: p.names, Type: p.mediaType}, head)
	if wrapper != attachment.SignedData {
		return wrapper
	}
	// Signed data may also hold a plain file, as in contract.pdf.p7m, or nothing.
	if r, err := attachment.SignedContent(bytes.NewReader(head)); err == nil && r != nil {
		if start, _ := io.ReadAll(r); headerFieldRE.Match(start) {
			return wrapper
		}
	}
	return attachment.NoWrapper
}

// open visits the parts in p, if it is an unread container.
func (w *walker) open(p *part) bool {
	if *p.content.n > 0 || w.containers == maxContainerDepth || w.skip != nil && !IsInner(p.number) && !p.hasOuterParts() && w.skip(p.number) {
		return true
	}
	w.containers++
	defer func() { w.containers-- }()
	switch {
	case p.kind == mimeparse.NestedMessage:
		return w.walkMessage(mimeparse.Open(p.content, mimeparse.Primary), p)
	case p.wrapper == attachment.SignedData:
		if r, err := attachment.SignedContent(p.content); err == nil && r != nil {
			return w.walkMessage(mimeparse.Open(r, mimeparse.Primary), p)
		}
	case p.wrapper == attachment.TNEF:
		if data, _ := io.ReadAll(io.LimitReader(p.content, maxTNEFBytes+1)); len(data) <= maxTNEFBytes {
			return w.walkTNEF(data, p, false)
		}
	}
	return true
}

// walkTNEF visits the body and the attachments in a winmail.dat file.
func (w *walker) walkTNEF(data []byte, container *part, embedded bool) bool {
	m, _ := tnef.Parse(data) // what precedes any damage is still shown
	limit := min(maxHTMLBytes, maxTNEFBodyBytes-w.bodyBytes, len(data)*tnef.MaxExpansion)
	w.bodyBytes += limit
	body, isHTML, complete := m.Body(limit)
	p := w.newPart(container, strings.NewReader(body))
	if p == nil {
		return true
	}
	if p.mediaType, p.charset, p.truncated = "text/plain", "utf-8", p.truncated || !complete; isHTML {
		p.mediaType = "text/html"
	}
	p.embedded, p.header = embedded, mimeparse.Header{{Name: "Subject", Value: m.Subject()}}
	if !w.yield(p) {
		return false
	}
	for _, a := range m.Attachments {
		p := w.newPart(container, bytes.NewReader(a.Data))
		if p == nil {
			break
		}
		p.data, p.names, p.mediaType, p.disposition = a.Data, a.Names, strings.ToLower(a.Type), "attachment"
		p.header = mimeparse.Header{{Name: "Content-ID", Value: a.ContentID}}
		if a.IsMessage {
			p.names = nil // its subject, which the filter does not treat as a file name
		}
		if !strings.Contains(p.mediaType, "/") {
			p.mediaType = "application/octet-stream"
		}
		head := a.Data[:min(len(a.Data), attachment.HeadSize)]
		p.checkName("", head)
		if w.containers == maxContainerDepth || attachment.DetectWrapper(attachment.Attachment{Names: a.Names}, head) != attachment.TNEF {
			if !w.yield(p) {
				return false
			}
			continue
		}
		w.containers++
		more := w.walkTNEF(a.Data, container, true) // an attached message, which no program opens as a file
		if w.containers--; !more {
			return false
		}
	}
	return true
}

// isReport reports whether the part is the machine-readable part of a delivery, read or abuse report.
func (p *part) isReport() bool {
	return slices.Contains([]string{"message/delivery-status", "message/global-delivery-status", "message/disposition-notification",
		"message/global-disposition-notification", "message/feedback-report", "text/rfc822-headers", "message/global-headers"}, p.mediaType)
}

func (p *part) isCalendar() bool {
	return p.kind == mimeparse.Leaf && p.wrapper == attachment.NoWrapper && (p.mediaType == "text/calendar" || p.mediaType == "application/ics")
}

// isInlineImage reports whether the part is an image that is displayed at its position, unless an HTML part refers
// to it. An image with a Content-ID and no disposition is only a resource of an HTML part.
func (p *part) isInlineImage() bool {
	return (p.disposition == "inline" || p.disposition == "" && p.header.Get("Content-ID") == "") && p.isImage()
}

// isImage reports whether the part is an unread image that can be displayed.
func (p *part) isImage() bool {
	if p.mime == nil {
		return sniffImageType(p.data) != ""
	}
	return sniffImageType(p.mime.Peek(16)) != ""
}

// isBody reports whether the part has a type that is meant as the text of a message. This includes a multipart in
// which no parts were found.
func (p *part) isBody() bool {
	return strings.HasPrefix(p.mediaType, "multipart/") || slices.Contains([]string{"text/plain", "text/html", "text/enriched", "text/richtext"}, p.mediaType)
}

// isInlineText reports whether the part is displayed as text. That includes the unknown text types (RFC 2046 section
// 4.1.4), but not those that are data or markup.
func (p *part) isInlineText() bool {
	switch {
	case p.kind != mimeparse.Leaf:
		return p.kind == mimeparse.Outside
	case p.isReport():
		return true
	case p.disposition == "attachment":
		return false
	}
	subtype, isText := strings.CutPrefix(p.mediaType, "text/")
	return p.isBody() || isText && len(p.names) == 0 && !dataSubtypeRE.MatchString(subtype)
}

var dataSubtypeRE = regexp.MustCompile(`calendar|vcard|directory|rtf|xml|html|css|script|csv`)

// isAttachment reports whether the part is offered for download. A part can be both inline text and an attachment.
func (p *part) isAttachment() bool {
	switch {
	case p.kind != mimeparse.Leaf:
		return p.kind == mimeparse.NestedMessage
	case p.precedesUU:
		return false
	case len(p.names) > 0 || p.disposition == "attachment":
		return true
	case p.mediaType == "text/x-amp-html" || p.mediaType == "text/watch-html": // the HTML part again, for other devices
		return false
	}
	return !p.isBody() && !p.isReport()
}

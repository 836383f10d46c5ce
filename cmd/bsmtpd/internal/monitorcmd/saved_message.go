package monitorcmd

import (
	"cmp"
	"io"
	"path"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail/mimeparse"
)

// SavedMessage holds the header of a saved message and the headers embedded in it. A complaint usually has the spam
// attached or quotes its header.
type SavedMessage struct {
	outer         wire.HeaderFields
	isAbuseReport bool // an abuse report (RFC 5965), which is never itself the reported message
	isDSN         bool // a delivery status notification (RFC 3464, RFC 6533)
	embedded      []embeddedHeader
	quotedAddrs   *wire.InlineForward // sender and recipient of a message forwarded inline without its header; nil if there is none
}

// embeddedHeader is the header of a message that is attached to or quoted in another.
type embeddedHeader struct {
	fields wire.HeaderFields
	quoted bool // quoted in the text rather than attached
	depth  int
}

const (
	maxEmbeddedHeaders = 10
	maxPartBytes       = 256 << 10 // bytes of each MIME part that are searched
)

// describe identifies the header for the user.
func (e *embeddedHeader) describe() string {
	name := "the attached message"
	if e.quoted {
		name = "the quoted headers"
	}
	if e.fields.From != "" {
		name += ", from " + mimeparse.DecodeWords(strings.Join(strings.Fields(e.fields.From), " "))
	}
	return name
}

// findEmbedded collects the headers embedded in m. Attached messages come before quoted ones. The most deeply
// nested come first, because complaints are themselves forwarded as attachments.
func (s *SavedMessage) findEmbedded(m *mimeparse.Message) {
	nested := false
	for p := m.Next(); p != nil; p = m.Next() {
		if nested {
			s.addEmbedded(p.Header, false, p.Depth)
		}
		nested = p.Kind == mimeparse.NestedMessage
		s.isAbuseReport = s.isAbuseReport || p.Type == "message/feedback-report"
		s.isDSN = s.isDSN || p.Type == "message/delivery-status" || p.Type == "message/global-delivery-status"
		if p.Kind == mimeparse.Leaf {
			s.scanPart(p)
		}
	}
	slices.SortStableFunc(s.embedded, func(a, b embeddedHeader) int {
		if a.quoted != b.quoted {
			if a.quoted {
				return 1
			}
			return -1
		}
		return cmp.Compare(b.depth, a.depth)
	})
	s.embedded = s.embedded[:min(len(s.embedded), maxEmbeddedHeaders)]
}

// scanPart searches for a header in a leaf part: a headers-only part, an attached .eml file or text.
func (s *SavedMessage) scanPart(p *mimeparse.Part) {
	isMessage := p.Type == "text/rfc822-headers" || p.Type == "message/rfc822-headers" ||
		slices.ContainsFunc(p.Names(), func(name string) bool { return strings.EqualFold(path.Ext(name), ".eml") })
	var text string
	switch {
	case p.Type == "text/html":
		text = p.ReadText(maxPartBytes).Text
	case isMessage || strings.HasPrefix(p.Type, "text/"):
		b, _ := io.ReadAll(io.LimitReader(p, maxPartBytes)) // on error, use what was read
		text = string(b)
	default:
		return
	}
	if !isMessage {
		if s.quotedAddrs == nil {
			s.quotedAddrs = wire.FindInlineForward(text)
		}
		text = extractQuotedHeader(text)
	}
	s.addEmbedded(mimeparse.Open(strings.NewReader(strings.TrimLeft(text, "\r\n")), mimeparse.Primary).Header, !isMessage, p.Depth)
}

// addEmbedded records h, unless it is a duplicate or has neither Received nor filter summary fields.
func (s *SavedMessage) addEmbedded(h mimeparse.Header, quoted bool, depth int) {
	f := extractHeaderFields(h)
	if len(f.Received)+len(f.Summary) == 0 || slices.ContainsFunc(s.embedded, func(e embeddedHeader) bool { return slices.Equal(e.fields.Received, f.Received) }) {
		return
	}
	s.embedded = append(s.embedded, embeddedHeader{fields: f, quoted: quoted, depth: depth})
}

// verifyResult is the result of checking one header of a saved message.
type verifyResult struct {
	wire.HeaderCheck
	CheckedHeader    string `json:"judged,omitempty"` // which header was checked; empty if there is only one
	outerExplanation string // the result for the enclosing message
	quotedAddrs      *wire.InlineForward
}

func (r *verifyResult) isRecognized() bool {
	return r.Result == string(policy.Genuine) || r.Message != nil
}

// Verify calls check for the embedded headers and the outer header, and returns the most relevant result. Embedded
// headers take precedence. If none of them is recognized, a recognized outer message is used instead, unless it is
// an abuse report. A DSN that this system generated is checked itself.
func (s *SavedMessage) Verify(check func(wire.HeaderFields) (wire.HeaderCheck, error)) (verifyResult, error) {
	var best *verifyResult
	for i := range s.embedded {
		result, err := check(s.embedded[i].fields)
		if err != nil {
			return verifyResult{}, err
		}
		r := verifyResult{HeaderCheck: result, CheckedHeader: s.embedded[i].describe()}
		if best == nil || r.isRecognized() {
			best = &r
		}
		if r.isRecognized() {
			break
		}
	}
	result, err := check(s.outer)
	outer := verifyResult{HeaderCheck: result, quotedAddrs: s.quotedAddrs}
	switch {
	case err != nil || best == nil:
		return outer, err
	case s.isDSN && outer.Verdict == policy.Unfiltered && outer.Message == nil:
		outer.CheckedHeader = "the bounce itself, not " + best.CheckedHeader
		return outer, nil
	case !best.isRecognized() && !s.isAbuseReport && outer.isRecognized():
		outer.CheckedHeader = "the outer message; there is no record of " + best.CheckedHeader
		return outer, nil
	case outer.isRecognized() && (outer.Message == nil || best.Message == nil || outer.Message.ID != best.Message.ID):
		best.outerExplanation = outer.Means
	}
	return *best, nil
}

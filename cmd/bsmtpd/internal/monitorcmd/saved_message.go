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

// SavedMessage is a message that somebody has saved, with those that it tells of: a complaint has the
// spam attached, or quotes its header.
type SavedMessage struct {
	outer         wire.HeaderFields
	isAbuseReport bool // an abuse report (RFC 5965), which is never itself what is asked about
	embedded      []embeddedHeader
	quotedAddrs   *wire.Retold // a message of which the text has the sender and the recipient alone; nil: none
}

// embeddedHeader is a header that stands inside of a message.
type embeddedHeader struct {
	fields wire.HeaderFields
	quoted bool // in the text; else attached
	depth  int
}

const (
	maxEmbeddedHeaders = 10
	maxPartBytes       = 256 << 10 // bytes of an attachment or a text that are looked through
)

// describe says which header it is.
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

// findEmbedded finds the enclosed headers: attached ones first, and of these the innermost, for complaints
// are sent on as attachments, too.
func (s *SavedMessage) findEmbedded(m *mimeparse.Message) {
	nested := false
	for p := m.Next(); p != nil; p = m.Next() {
		if nested {
			s.addEmbedded(p.Header, false, p.Depth)
		}
		nested = p.Kind == mimeparse.NestedMessage
		s.isAbuseReport = s.isAbuseReport || p.Type == "message/feedback-report"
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

// scanPart looks into a part that is no message by its type: a header alone, a saved message, or a text.
func (s *SavedMessage) scanPart(p *mimeparse.Part) {
	isMessage := p.Type == "text/rfc822-headers" || p.Type == "message/rfc822-headers" ||
		slices.ContainsFunc(p.Names(), func(name string) bool { return strings.EqualFold(path.Ext(name), ".eml") })
	var text string
	switch {
	case p.Type == "text/html":
		text = p.ReadText(maxPartBytes).Text
	case isMessage || strings.HasPrefix(p.Type, "text/"):
		b, _ := io.ReadAll(io.LimitReader(p, maxPartBytes)) // what was read counts
		text = string(b)
	default:
		return
	}
	if !isMessage {
		if s.quotedAddrs == nil {
			s.quotedAddrs = wire.RetoldIn(text)
		}
		text = extractQuotedHeader(text)
	}
	s.addEmbedded(mimeparse.Open(strings.NewReader(strings.TrimLeft(text, "\r\n")), mimeparse.Primary).Header, !isMessage, p.Depth)
}

// addEmbedded keeps a header by which a message can be found.
func (s *SavedMessage) addEmbedded(h mimeparse.Header, quoted bool, depth int) {
	f := extractHeaderFields(h)
	if len(f.Received)+len(f.Summary) == 0 || slices.ContainsFunc(s.embedded, func(e embeddedHeader) bool { return slices.Equal(e.fields.Received, f.Received) }) {
		return
	}
	s.embedded = append(s.embedded, embeddedHeader{fields: f, quoted: quoted, depth: depth})
}

// verifyResult is the answer to one header of a letter.
type verifyResult struct {
	wire.HeaderCheck
	CheckedHeader    string `json:"judged,omitempty"` // which header; empty: there is one alone
	outerExplanation string // what is known of the message around it
	quotedAddrs      *wire.Retold
}

func (r *verifyResult) isRecognized() bool {
	return r.Result == string(policy.Genuine) || r.Message != nil
}

// Verify asks about the enclosed headers first. The message around them counts where they lead to nothing,
// unless it is an abuse report.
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
	case !best.isRecognized() && !s.isAbuseReport && outer.isRecognized():
		outer.CheckedHeader = "the outer message; there is no record of " + best.CheckedHeader
		return outer, nil
	case outer.isRecognized() && (outer.Message == nil || best.Message == nil || outer.Message.ID != best.Message.ID):
		best.outerExplanation = outer.Means
	}
	return *best, nil
}

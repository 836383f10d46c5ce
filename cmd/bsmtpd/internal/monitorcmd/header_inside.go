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
	outer  wire.HeaderFields
	report bool // an abuse report (RFC 5965), which is never itself what is asked about
	inside []enclosed
	told   *wire.Retold // a message of which the text has the sender and the recipient alone; nil: none
}

// enclosed is a header that stands inside of a message.
type enclosed struct {
	fields wire.HeaderFields
	quoted bool // in the text; else attached
	depth  int
}

const (
	maxEnclosed = 10
	maxLeaf     = 256 << 10 // bytes of an attachment or a text that are looked through
)

// name says which header it is.
func (e *enclosed) name() string {
	name := "the attached message"
	if e.quoted {
		name = "the quoted headers"
	}
	if e.fields.From != "" {
		name += ", from " + mimeparse.DecodeWords(strings.Join(strings.Fields(e.fields.From), " "))
	}
	return name
}

// lookInside finds the enclosed headers: attached ones first, and of these the innermost, for complaints
// are sent on as attachments, too.
func (l *SavedMessage) lookInside(m *mimeparse.Message) {
	within := false
	for p := m.Next(); p != nil; p = m.Next() {
		if within {
			l.enclose(p.Header, false, p.Depth)
		}
		within = p.Kind == mimeparse.NestedMessage
		l.report = l.report || p.Type == "message/feedback-report"
		if p.Kind == mimeparse.Leaf {
			l.leaf(p)
		}
	}
	slices.SortStableFunc(l.inside, func(a, b enclosed) int {
		if a.quoted != b.quoted {
			if a.quoted {
				return 1
			}
			return -1
		}
		return cmp.Compare(b.depth, a.depth)
	})
	l.inside = l.inside[:min(len(l.inside), maxEnclosed)]
}

// leaf looks into a part that is no message by its type: a header alone, a saved message, or a text.
func (l *SavedMessage) leaf(p *mimeparse.Part) {
	saved := p.Type == "text/rfc822-headers" || p.Type == "message/rfc822-headers" ||
		slices.ContainsFunc(p.Names(), func(name string) bool { return strings.EqualFold(path.Ext(name), ".eml") })
	var text string
	switch {
	case p.Type == "text/html":
		text = p.ReadText(maxLeaf).Text
	case saved || strings.HasPrefix(p.Type, "text/"):
		b, _ := io.ReadAll(io.LimitReader(p, maxLeaf)) // what was read counts
		text = string(b)
	default:
		return
	}
	if !saved {
		if l.told == nil {
			l.told = wire.RetoldIn(text)
		}
		text = pastedHeader(text)
	}
	l.enclose(mimeparse.Open(strings.NewReader(strings.TrimLeft(text, "\r\n")), mimeparse.Primary).Header, !saved, p.Depth)
}

// enclose keeps a header by which a message can be found.
func (l *SavedMessage) enclose(h mimeparse.Header, quoted bool, depth int) {
	f := fieldsOf(h)
	if len(f.Received)+len(f.Summary) == 0 || slices.ContainsFunc(l.inside, func(e enclosed) bool { return slices.Equal(e.fields.Received, f.Received) }) {
		return
	}
	l.inside = append(l.inside, enclosed{fields: f, quoted: quoted, depth: depth})
}

// judgement is the answer to one header of a letter.
type judgement struct {
	wire.HeaderCheck
	Judged string `json:"judged,omitempty"` // which header; empty: there is one alone
	around string // what is known of the message around it
	told   *wire.Retold
}

func (j *judgement) found() bool { return j.Result == string(policy.Genuine) || j.Message != nil }

// Verify asks about the enclosed headers first. The message around them counts where they lead to nothing,
// unless it is an abuse report.
func (l *SavedMessage) Verify(ask func(wire.HeaderFields) (wire.HeaderCheck, error)) (judgement, error) {
	var first *judgement
	for i := range l.inside {
		is, err := ask(l.inside[i].fields)
		if err != nil {
			return judgement{}, err
		}
		j := judgement{HeaderCheck: is, Judged: l.inside[i].name()}
		if first == nil || j.found() {
			first = &j
		}
		if j.found() {
			break
		}
	}
	is, err := ask(l.outer)
	outer := judgement{HeaderCheck: is, told: l.told}
	switch {
	case err != nil || first == nil:
		return outer, err
	case !first.found() && !l.report && outer.found():
		outer.Judged = "the outer message; there is no record of " + first.Judged
		return outer, nil
	case outer.found() && (outer.Message == nil || first.Message == nil || outer.Message.ID != first.Message.ID):
		first.around = outer.Means
	}
	return *first, nil
}

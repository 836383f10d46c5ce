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
	maxText    = 256 << 10 // bytes of its plain texts, and as many of those in HTML
	maxFiles   = 500
	maxPeople  = 100 // of one field
	maxSubject = 500 // bytes
	maxName    = 255 // bytes of somebody's name, of an address, or of a file's name
)

// line makes a stranger's text one line of at most so many bytes, without what turns it around.
func line(s string, most int) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r):
			return -1
		}
		return r
	}, cut(s, most)))
}

func cut(s string, most int) string { return strings.ToValidUTF8(s[:min(len(s), most)], "") }

func people(h mimeparse.Header, field string) (out []wire.Correspondent) {
	all := h.Addresses(field)
	for _, a := range all[:min(len(all), maxPeople)] {
		out = append(out, wire.Correspondent{Name: line(a.Name, maxName), Address: line(a.Addr, maxName)})
	}
	return out
}

// Introduce fills in what a header tells. An author that it does not name stays who he was.
func Introduce(h mimeparse.Header, out *wire.LetterHead) {
	out.Subject, out.To = line(h.Decoded("Subject"), maxSubject), people(h, "To")
	if from := people(h, "From"); len(from) > 0 {
		out.From = from[0]
	}
}

// piece is a text that people read.
type piece struct {
	text  string
	html  bool
	group int  // the multipart/alternative that it is in; 0: none
	stray bool // it stands outside of all parts
}

// visited is a part, and its place in the message.
type visited struct {
	*mimeparse.Part
	number int  // from 1
	group  int  // see piece
	inner  bool // its header is that of a message in the message
}

// walk gives the parts of a message.
func walk(m *mimeparse.Message) iter.Seq[visited] {
	return func(yield func(visited) bool) {
		type choice struct{ number, depth int }
		var around []choice // the alternatives that a part is in
		v := visited{}
		for p := m.Next(); p != nil; p = m.Next() {
			for len(around) > 0 && around[len(around)-1].depth >= p.Depth {
				around = around[:len(around)-1]
			}
			v.Part, v.number, v.group = p, v.number+1, 0
			if len(around) > 0 {
				v.group = around[len(around)-1].number
			}
			if !yield(v) {
				return
			}
			if v.inner = p.Kind == mimeparse.NestedMessage; p.Kind == mimeparse.Multipart && p.Type == "multipart/alternative" {
				around = append(around, choice{v.number, p.Depth})
			}
		}
	}
}

// isRead says that a part is shown as text: also the reports in notifications, and a multipart
// whose parts are not found.
func (p visited) isRead() bool {
	if p.Kind != mimeparse.Leaf || p.Disposition == "attachment" {
		return p.Kind == mimeparse.Outside
	}
	return p.IsText() || strings.HasPrefix(p.Type, "multipart/") ||
		slices.Contains([]string{"message/delivery-status", "text/rfc822-headers", "text/enriched"}, p.Type)
}

// isFile says that it can be saved. A text with a name is both.
func (p visited) isFile() bool {
	return p.Kind == mimeparse.Leaf && (!p.isRead() || len(p.Names()) > 0)
}

// fileName is one that leads to no other folder, and hides nothing of itself.
func (p visited) fileName() string {
	for _, name := range p.Names() {
		name = name[strings.LastIndexAny(name, `/\`)+1:]
		if name = strings.Trim(line(name[max(0, len(name)-maxName):], maxName), ". "); name != "" { // its end says what it is
			return name
		}
	}
	endings := map[string]string{"image/png": ".png", "image/jpeg": ".jpg", "image/gif": ".gif", "application/pdf": ".pdf", "text/calendar": ".ics", "text/plain": ".txt"}
	return fmt.Sprintf("part-%d%s", p.number, cmp.Or(endings[p.Type], ".bin"))
}

// heading stands before the text of a message in the message.
func (p visited) heading() piece {
	text := "----------"
	for _, name := range []string{"From", "To", "Date", "Subject"} {
		if value := line(p.Header.Decoded(name), maxSubject); value != "" {
			text += "\n" + name + ": " + value
		}
	}
	return piece{text: text}
}

// choose leaves out what a message says a second time, in the form that is not wanted.
func choose(all []piece, html bool) (out []piece) {
	all = slices.DeleteFunc(all, func(p piece) bool { return strings.TrimSpace(p.text) == "" })
	has, proper := map[int]bool{}, false
	for _, p := range all {
		has[p.group] = has[p.group] || p.html == html && !p.stray
		proper = proper || !p.stray
	}
	for _, p := range all {
		if !(p.stray && proper) && (p.group == 0 || p.html == html || !has[p.group]) {
			out = append(out, p)
		}
	}
	return out
}

// reading is a message on its way to a wire.Letter.
type reading struct {
	out         *wire.Letter
	pieces      []piece
	plain, html int // bytes that may still come
}

// Read fills in all that the text of a message tells, of which no part was asked for yet.
func Read(m *mimeparse.Message, out *wire.Letter) error {
	Introduce(m.Header, &out.LetterHead)
	out.Cc, out.ReplyTo = people(m.Header, "Cc"), people(m.Header, "Reply-To")
	r := reading{out: out, plain: maxText, html: maxText}
	for p := range walk(m) {
		if p.inner && r.plain > 0 {
			r.pieces = append(r.pieces, p.heading())
			r.plain -= len(r.pieces[len(r.pieces)-1].text)
		}
		size := 0
		if p.isRead() {
			size = r.text(p)
		}
		switch {
		case !p.isFile():
		case len(out.Files) == maxFiles:
			out.Cut = true
		default:
			rest, _ := io.Copy(io.Discard, p) // the message has the error
			out.Files = append(out.Files, wire.LetterFile{Part: p.number, Name: p.fileName(), Type: line(p.Type, maxName), Size: int64(size) + rest})
		}
	}
	var texts []string
	for _, p := range choose(r.pieces, false) {
		texts = append(texts, strings.TrimRight(strings.TrimLeft(p.text, "\n"), " \t\n"))
	}
	out.Text = strings.Join(texts, "\n\n")
	out.Cut = out.Cut || m.Anomalies().Has(mimeparse.LongText)
	return m.Err()
}

// text takes that of a part, and says about how long it was.
func (r *reading) text(p visited) int {
	left := &r.plain
	if p.Type == "text/html" {
		left, r.out.HTML = &r.html, true
	}
	if *left <= 0 {
		r.out.Cut = true
		return 0
	}
	t := p.ReadText(*left)
	*left -= len(t.Text)
	r.pieces = append(r.pieces, piece{t.Text, t.HTML, p.group, p.Kind == mimeparse.Outside})
	for _, l := range t.Links {
		r.out.Pictures = r.out.Pictures || l.Tag == "img" && remote(l.URL) != ""
	}
	return len(t.Text)
}

// File finds an attachment by its number; nil: there is none. Where it ends early, the message has an error.
func File(m *mimeparse.Message, number int) (content io.Reader, name string) {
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

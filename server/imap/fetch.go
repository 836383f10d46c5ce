package imap

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// maxSections is how many one FETCH may ask of a message: each may be a walk through all of it.
const maxSections = 100

// Fetch passes over a message that cannot be read, and says so at the end: it must not keep the others
// from the client.
func (s backend) Fetch(w *imapserver.FetchWriter, set imap.NumSet, o *imap.FetchOptions) error {
	runs, err := s.view.named(set)
	switch {
	case err != nil:
		return err
	case len(o.BinarySection)+len(o.BinarySectionSize) > 0:
		return bad("BINARY is not supported")
	case slices.ContainsFunc(o.BodySection, func(b *imap.FetchItemBodySection) bool { return b.Partial != nil && b.Partial.Size == 0 }):
		return bad("partial fetch length must be at least 1")
	case len(o.BodySection) > maxSections:
		return no(imap.ResponseCodeLimit, "too many sections; fetch at most %d at a time", maxSections)
	}
	reads := !s.view.readOnly && slices.ContainsFunc(o.BodySection, func(b *imap.FetchItemBodySection) bool { return !b.Peek })
	var seen []folders.UID
	var unread error
	missed := false
	for i, e := range s.entries(runs, &err) {
		if e == nil {
			missed = true
			continue
		}
		first := reads && e.FlagSet.Flags&folders.Seen == 0
		if first {
			e.FlagSet.Flags |= folders.Seen
		}
		switch err := s.fetch(w, i, e, o, first); {
		case mail.KindOf(err) == mail.NotFound:
			missed = true
		case err != nil:
			unread = cmp.Or(unread, err)
		case first:
			seen = append(seen, e.UID)
		}
	}
	s.markSeen(seen)
	return s.unlessMissed(cmp.Or(err, unread), missed, set)
}

// markSeen comes when the texts have left: programs that fetch what is unseen would not ask again for one
// that broke off. Where it cannot be stored he has his mail all the same.
func (s *session) markSeen(uids []folders.UID) {
	if len(uids) == 0 || s.w.Flush() != nil || s.over != nil {
		return
	}
	if err := s.box.Flag(s.ctx, s.view.folder, uids, folders.FlagsAdd, folders.FlagSet{Flags: folders.Seen}); err != nil {
		s.view.doubt = true
		s.warn(err)
	}
}

// fetch answers for one message; marked: its flags are told, asked for or not. After an error either
// nothing was said of it, or the session is over.
func (s *session) fetch(w *imapserver.FetchWriter, i int, e *folders.Entry, o *imap.FetchOptions, marked bool) error {
	t, pieces, err := s.prepare(e, o)
	if err != nil {
		return err
	}
	if marked = marked || o.Flags; marked {
		s.learn(e.FlagSet.Keywords)
		s.view.slots[i].marks = digestOf(e.FlagSet)
	}
	m := w.CreateMessage(uint32(i + 1))
	if o.UID {
		m.WriteUID(imap.UID(e.UID))
	}
	if marked {
		m.WriteFlags(flagsOf(e.FlagSet))
	}
	if o.InternalDate {
		m.WriteInternalDate(e.Date.Std().UTC())
	}
	if o.RFC822Size {
		m.WriteRFC822Size(t.Size)
	}
	if o.Envelope {
		m.WriteEnvelope(envelopeOf(t.root.header))
	}
	if o.BodyStructure != nil {
		m.WriteBodyStructure(t.root.structure())
	}
	for _, p := range pieces {
		to := m.WriteBodySection(p.section, p.size)
		if err = cmp.Or(p.send(to, t), to.Close()); err != nil {
			// Its size is said. Whatever came now would be taken for the rest of the text.
			if s.over == nil && mail.KindOf(err) != mail.NotFound {
				s.warn(err)
			}
			s.cut(err)
			break
		}
	}
	if err := m.Close(); err != nil {
		s.cut(err)
	}
	return s.over
}

// prepare reads as much of a message as must be known before the first word about it is said.
func (s *session) prepare(e *folders.Entry, o *imap.FetchOptions) (t *text, pieces []piece, err error) {
	if !o.RFC822Size && !o.Envelope && o.BodyStructure == nil && len(o.BodySection) == 0 {
		return nil, nil, nil
	}
	if c := e.Copy(s.view.folder); s.last == nil || s.last.Copy != c {
		letter, err := s.box.Letter(c)
		if err != nil {
			return nil, nil, err
		}
		s.last = &text{Letter: letter, turn: s.turn}
	}
	if t = s.last; o.Envelope || o.BodyStructure != nil {
		err = t.scan(o.BodyStructure != nil)
	}
	pieces = make([]piece, len(o.BodySection))
	for i := 0; err == nil && i < len(pieces); i++ {
		pieces[i], err = t.piece(o.BodySection[i])
	}
	if err == nil && len(pieces) > 0 {
		err = t.seek(pieces[0].from)
	}
	return t, pieces, err
}

// turn is one of those that searches take.
func (s *session) turn() (done func(), err error) {
	select {
	case s.protocol.searching <- struct{}{}:
		return func() { <-s.protocol.searching }, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

// piece is a section of a message, measured.
type piece struct {
	section  *imap.FetchItemBodySection
	from, to int64 // in the text
	skip     int64 // of the fields that are chosen from there
	size     int64 // that is sent
}

func (p *piece) chooses() bool { return len(p.section.HeaderFields)+len(p.section.HeaderFieldsNot) > 0 }

// piece finds a section (RFC 3501 section 6.4.5). One that the message does not have is empty.
func (t *text) piece(b *imap.FetchItemBodySection) (p piece, err error) {
	p = piece{section: b, to: t.Size}
	if len(b.Part) > 0 || b.Specifier != imap.PartSpecifierNone {
		if err := t.scan(len(b.Part) > 0); err != nil {
			return p, err
		}
		p.from, p.to = t.root.section(b.Part, b.Specifier)
	}
	if p.size = p.to - p.from; p.chooses() {
		count := &window{}
		err = p.choose(count, t)
		p.size = count.seen
	}
	if b.Partial != nil {
		p.skip = min(b.Partial.Offset, p.size)
		p.size = min(b.Partial.Size, p.size-p.skip)
	}
	if !p.chooses() {
		p.from, p.skip = p.from+p.skip, 0
	}
	return p, err
}

func (p *piece) send(to io.Writer, t *text) error {
	if p.chooses() {
		return p.choose(&window{to: to, skip: p.skip, size: p.size}, t)
	}
	err := t.seek(p.from)
	if err == nil {
		_, err = io.CopyN(to, t, p.size)
	}
	return err
}

// choose writes the fields of a header that are asked for, as they stand, and the empty line.
func (p *piece) choose(to io.Writer, t *text) error {
	if err := t.seek(p.from); err != nil {
		return err
	}
	names, wanted := p.section.HeaderFields, true
	if len(names) == 0 {
		names, wanted = p.section.HeaderFieldsNot, false
	}
	r := bufio.NewReader(io.LimitReader(t, p.to-p.from))
	for take, amid := !wanted, false; ; {
		line, err := r.ReadSlice('\n')
		if !amid && len(line) > 0 && !continues(line) {
			name, _, _ := bytes.Cut(line, []byte(":"))
			field := string(bytes.TrimRight(name, " \t"))
			take = isEmpty(line) || wanted == slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, field) })
		}
		if take {
			if _, err := to.Write(line); err != nil {
				return err
			}
		}
		if amid = err == bufio.ErrBufferFull; err == io.EOF {
			return nil
		} else if err != nil && !amid {
			return err
		}
	}
}

// window counts what is written to it, and passes on a stretch of that.
type window struct {
	to         io.Writer
	skip, size int64
	seen       int64
}

func (w *window) Write(p []byte) (n int, err error) {
	from, to := max(w.skip-w.seen, 0), min(w.skip+w.size-w.seen, int64(len(p)))
	if w.seen += int64(len(p)); from < to {
		_, err = w.to.Write(p[from:to])
	}
	return len(p), err
}

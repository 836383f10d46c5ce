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

// maxSections limits the body sections in one FETCH, because each may require reading the whole message.
const maxSections = 100

// Fetch implements FETCH. It skips an unreadable message and reports the error at the end, so that the client still
// gets the other messages.
func (s backend) Fetch(_ *imapserver.FetchWriter, set imap.NumSet, o *imap.FetchOptions) error {
	ranges, err := s.view.resolve(set)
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
	setsSeen := !s.view.readOnly && slices.ContainsFunc(o.BodySection, func(b *imap.FetchItemBodySection) bool { return !b.Peek })
	request := newFetchRequest(o, s.cmd.args)
	var seen []folders.UID
	var readErr error
	missing := false
	s.lookahead = lookahead{s: s.session, ranges: ranges}
	for i, e := range s.entries(ranges, &err) {
		if s.lookahead.current = i; e == nil {
			missing = true
			continue
		}
		newlySeen := setsSeen && e.FlagSet.Flags&folders.Seen == 0
		if newlySeen {
			e.FlagSet.Flags |= folders.Seen
		}
		switch err := s.fetch(i, e, request, newlySeen); {
		case mail.KindOf(err) == mail.NotFound:
			missing = true
		case err != nil:
			readErr = cmp.Or(readErr, err)
		case newlySeen:
			seen = append(seen, e.UID)
		}
	}
	s.markSeen(seen)
	return s.checkExpunged(cmp.Or(err, readErr), missing, set)
}

// markSeen sets \Seen after the messages have been sent, because a client that fetches unseen mail would not retry
// an interrupted transfer otherwise. A failure to store the flag does not fail the command.
func (s *session) markSeen(uids []folders.UID) {
	if len(uids) == 0 || s.w.Flush() != nil || s.closeErr != nil {
		return
	}
	if err := s.mailbox.StoreFlags(s.ctx, s.view.ref(), uids, folders.FlagsAdd, folders.FlagSet{Flags: folders.Seen}); err != nil {
		s.view.needsResync = true
		s.logFailure(err)
	}
}

// fetch sends the FETCH response for one message. If sendFlags is set, it includes the flags even if they were not
// requested. After an error, either no response was started or the session has ended.
func (s *session) fetch(i int, e *folders.Entry, r *fetchRequest, sendFlags bool) error {
	msg, sections, err := s.prepareFetch(e, r.FetchOptions)
	if err != nil {
		return err
	}
	if sendFlags = sendFlags || r.Flags; sendFlags {
		s.announceKeywords(e.FlagSet.Keywords)
		s.view.slots[i].flags = digestOf(e.FlagSet)
	}
	out, separator := &encoder{w: s.transport}, ""
	item := func(name string) *encoder {
		out.raw(separator).raw(name).raw(" ")
		separator = " "
		return out
	}
	out.printf("* %d FETCH (", i+1)
	if r.UID {
		item("UID").printf("%d", e.UID)
	}
	if sendFlags {
		item("FLAGS").printf("(%s)", joinFlags(flagsOf(e.FlagSet)))
	}
	if r.InternalDate {
		item("INTERNALDATE").string(e.Date.Std().UTC().Format("_2-Jan-2006 15:04:05 -0700"))
	}
	if r.RFC822Size {
		item("RFC822.SIZE").printf("%d", msg.Size)
	}
	if r.Envelope {
		item("ENVELOPE").envelope(msg.envelope)
	}
	if r.BodyStructure != nil && r.plainBody {
		msg.writeStructure(item("BODY"), false)
	}
	if r.BodyStructure != nil && r.BodyStructure.Extended {
		msg.writeStructure(item("BODYSTRUCTURE"), true)
	}
	for n, p := range sections {
		item(r.sectionNames[n]).printf("{%d}\r\n", p.size)
		out.flush()
		if err := p.send(s.transport, msg); err != nil {
			// The literal's size has been sent, so the client would treat any further output as message data.
			if s.closeErr == nil && mail.KindOf(err) != mail.NotFound {
				s.logFailure(err)
			}
			s.abort(err)
			break
		}
	}
	if err := out.raw(")\r\n").flush(); err != nil {
		s.abort(err)
	}
	return s.closeErr
}

// prepareFetch reads as much of a message as is needed before its FETCH response can start.
func (s *session) prepareFetch(e *folders.Entry, o *imap.FetchOptions) (msg *messageReader, sections []sectionRange, err error) {
	if !o.RFC822Size && !o.Envelope && o.BodyStructure == nil && len(o.BodySection) == 0 {
		return nil, nil, nil
	}
	if c := e.Copy(s.view.folder); s.lastFetched == nil || s.lastFetched.Copy != c {
		stored, err := s.mailbox.Message(c)
		if err != nil {
			return nil, nil, err
		}
		s.lastFetched = &messageReader{Message: stored, open: s.openMessage, acquireSlot: s.acquireScanSlot}
	}
	if msg = s.lastFetched; o.BodyStructure != nil {
		if _, known := msg.Structure(); !known {
			err = msg.scan(true)
		}
	}
	if err == nil && o.Envelope {
		err = msg.loadEnvelope()
	}
	sections = make([]sectionRange, len(o.BodySection))
	for i := 0; err == nil && i < len(sections); i++ {
		sections[i], err = msg.resolveSection(o.BodySection[i])
	}
	if err == nil {
		err = msg.prepareSections(sections)
	}
	return msg, sections, err
}

// prepareSections opens the message at the first section that needs it. It preloads a remote message if more than its
// start will be sent.
func (msg *messageReader) prepareSections(sections []sectionRange) error {
	if !msg.preloaded && slices.ContainsFunc(sections, func(p sectionRange) bool { return p.from+p.size > maxBufferedBytes }) {
		if err := msg.Preload(); err != nil {
			return err
		}
		msg.preloaded = true
	}
	if i := slices.IndexFunc(sections, func(p sectionRange) bool { return p.listed == nil }); i >= 0 {
		return msg.seek(sections[i].from)
	}
	return nil
}

// acquireScanSlot waits for one of the node's scan slots, which FETCH shares with SEARCH.
func (s *session) acquireScanSlot() (release func(), err error) {
	select {
	case s.protocol.scanSlots <- struct{}{}:
		s.holdsScanSlot = true
		return s.releaseScanSlot, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

func (s *session) releaseScanSlot() {
	s.holdsScanSlot = false
	<-s.protocol.scanSlots
}

// sectionRange holds the position and size of a requested body section.
type sectionRange struct {
	section  *imap.FetchItemBodySection
	from, to int64 // byte range in the message
	skip     int64 // bytes of the filtered header fields to skip
	size     int64 // bytes to send

	listed io.Reader // the bytes to send, if they are from the message's summary; otherwise nil
}

func (p *sectionRange) filtersHeaders() bool {
	return len(p.section.HeaderFields)+len(p.section.HeaderFieldsNot) > 0
}

// resolveSection locates a body section (RFC 3501 section 6.4.5). A section that does not exist is empty.
func (msg *messageReader) resolveSection(b *imap.FetchItemBodySection) (p sectionRange, err error) {
	if p, ok := msg.listedSection(b); ok {
		return p, nil
	}
	p = sectionRange{section: b, to: msg.Size}
	if len(b.Part) > 0 || b.Specifier != imap.PartSpecifierNone {
		if err := msg.scan(len(b.Part) > 0); err != nil {
			return p, err
		}
		p.from, p.to = msg.root.section(b.Part, b.Specifier)
	}
	if p.size = p.to - p.from; p.filtersHeaders() {
		counter := &rangeWriter{}
		err = p.writeHeaderFields(counter, msg)
		p.size = counter.total
	}
	if b.Partial != nil {
		p.skip = min(b.Partial.Offset, p.size)
		p.size = min(b.Partial.Size, p.size-p.skip)
	}
	if !p.filtersHeaders() {
		p.from, p.skip = p.from+p.skip, 0
	}
	return p, err
}

func (p *sectionRange) send(dst io.Writer, msg *messageReader) error {
	if p.listed != nil {
		_, err := io.Copy(dst, p.listed)
		return err
	}
	if p.filtersHeaders() {
		return p.writeHeaderFields(&rangeWriter{dst: dst, skip: p.skip, size: p.size}, msg)
	}
	err := msg.seek(p.from)
	if err == nil {
		_, err = io.CopyN(dst, msg, p.size)
	}
	return err
}

// writeHeaderFields writes the selected header fields verbatim, followed by the blank line.
func (p *sectionRange) writeHeaderFields(dst io.Writer, msg *messageReader) error {
	if err := msg.seek(p.from); err != nil {
		return err
	}
	return filterHeader(dst, io.LimitReader(msg, p.to-p.from), p.section)
}

// filterHeader copies the fields of a header that section selects, and the blank line.
func filterHeader(dst io.Writer, header io.Reader, section *imap.FetchItemBodySection) error {
	names, include := section.HeaderFields, true
	if len(names) == 0 {
		names, include = section.HeaderFieldsNot, false
	}
	r := bufio.NewReader(header)
	for keep, midLine := !include, false; ; {
		line, err := r.ReadSlice('\n')
		if !midLine && len(line) > 0 && !isContinuation(line) {
			name, _, _ := bytes.Cut(line, []byte(":"))
			field := string(bytes.TrimRight(name, " \t"))
			keep = isBlankLine(line) || include == slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, field) })
		}
		if keep {
			if _, err := dst.Write(line); err != nil {
				return err
			}
		}
		if midLine = err == bufio.ErrBufferFull; err == io.EOF {
			return nil
		} else if err != nil && !midLine {
			return err
		}
	}
}

// rangeWriter counts all bytes written to it. It discards the first skip bytes and forwards the next size bytes to
// dst.
type rangeWriter struct {
	dst        io.Writer
	skip, size int64
	total      int64
}

func (w *rangeWriter) Write(p []byte) (n int, err error) {
	from, to := max(w.skip-w.total, 0), min(w.skip+w.size-w.total, int64(len(p)))
	if w.total += int64(len(p)); from < to {
		_, err = w.dst.Write(p[from:to])
	}
	return len(p), err
}

package imap

import (
	"bufio"
	"bytes"
	"io"
	"iter"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/listing"
)

// This file has what FETCH and SEARCH need for messages whose bodies are in the object store.

// remoteBufferBytes is how much of a large remote message is read each time that a scan gives up its slot.
const remoteBufferBytes = 64 << 10

// Structure reads a stored body and returns its BODY and BODYSTRUCTURE, for the summary that outlasts the local copy.
// The result is zero if they could depend on the headers that are prepended to the body.
func Structure(body io.Reader) (listing.Structure, error) {
	s := newScanner(nulReplacer{body})
	root, err := s.scan(true)
	if err != nil || s.headerBytes > maxHeaderBytes/2 {
		return listing.Structure{}, err
	}
	var plain, extended encoder
	plain.body(root, false)
	extended.body(root, true)
	return listing.Structure{Body: string(plain.buf), Extended: string(extended.buf)}, nil
}

// nulReplacer replaces NUL bytes as mailbox.Message.Open does.
type nulReplacer struct{ r io.Reader }

func (r nulReplacer) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	mailbox.ReplaceNUL(p[:n])
	return n, err
}

// loadEnvelope sets m.envelope.
func (m *messageReader) loadEnvelope() error {
	header, ok := m.ListedHeader("date", "subject", "from", "sender", "reply-to", "to", "cc", "bcc", "in-reply-to", "message-id")
	if ok {
		root, err := scan(header, false)
		m.envelope = root.header
		return err
	}
	if err := m.scan(false); err != nil {
		return err
	}
	m.envelope = m.root.header
	return nil
}

// writeStructure appends the BODY or, if extended is set, the BODYSTRUCTURE. Unless the message's summary has them, it
// must have been scanned.
func (m *messageReader) writeStructure(out *encoder, extended bool) {
	switch known, ok := m.Structure(); {
	case !ok:
		out.body(m.root, extended)
	case extended:
		out.raw(known.Extended)
	default:
		out.raw(known.Body)
	}
}

// listedSection resolves a HEADER.FIELDS section from the message's summary. ok is false if that is not possible.
func (m *messageReader) listedSection(b *imap.FetchItemBodySection) (p sectionRange, ok bool) {
	if len(b.Part) > 0 || b.Specifier != imap.PartSpecifierHeader || len(b.HeaderFields) == 0 {
		return p, false
	}
	header, ok := m.ListedHeader(b.HeaderFields...)
	if !ok {
		return p, false
	}
	var selected bytes.Buffer
	if filterHeader(&selected, header, b) != nil {
		return p, false
	}
	data := selected.Bytes()
	if b.Partial != nil {
		data = data[min(b.Partial.Offset, int64(len(data))):]
		data = data[:min(b.Partial.Size, int64(len(data)))]
	}
	return sectionRange{section: b, listed: bytes.NewReader(data), size: int64(len(data))}, true
}

// openMessage opens a message for a FETCH or SEARCH. If it is remote, the session gives up its scan slot during each
// read, so that a slow object store does not delay the scans of local mail.
func (s *session) openMessage(m *mailbox.Message) (r io.Reader, err error) {
	if !m.IsRemote() {
		return m.Open()
	}
	s.lookahead.prefetch()
	if s.withoutScanSlot(func() { r, err = m.Open() }); err != nil || m.Size <= maxBufferedBytes {
		return r, err
	}
	return bufio.NewReaderSize(remoteReader{s, r}, remoteBufferBytes), nil
}

type remoteReader struct {
	s *session
	r io.Reader
}

func (r remoteReader) Read(p []byte) (n int, err error) {
	r.s.withoutScanSlot(func() { n, err = r.r.Read(p) })
	return n, err
}

// withoutScanSlot runs wait. If the session holds a scan slot, it is free meanwhile.
func (s *session) withoutScanSlot(wait func()) {
	if s.holdsScanSlot {
		<-s.protocol.scanSlots
		defer func() { s.protocol.scanSlots <- struct{}{} }() // the other holders only compute, so this is brief
	}
	wait()
}

// lookahead prefetches the messages that a FETCH or SEARCH will read next.
type lookahead struct {
	s      *session
	ranges []slotRange
	wanted func(index int, e *folders.Entry) bool // nil if all messages in ranges are read

	current int // the slot that the command is working on
	next    int // the first slot that has not been considered
	trigger int // the slot at which the next batch is due
}

// prefetch announces the next batch of messages, once the command has reached the previous batch.
func (l *lookahead) prefetch() {
	if l.current < l.trigger {
		return
	}
	from := max(l.next, l.current+1)
	for len(l.ranges) > 0 && l.ranges[0].to <= from {
		l.ranges = l.ranges[1:]
	}
	var batch []folders.Entry
	l.trigger, l.next = from, len(l.s.view.slots)
	for i, e := range l.entriesFrom(from) {
		if len(batch) == mailbox.PrefetchBatch {
			l.next = i
			break
		}
		if e != nil && (l.wanted == nil || l.wanted(i, e)) {
			if batch = append(batch, *e); len(batch) == 1 {
				l.trigger = i
			}
		}
	}
	l.s.mailbox.Prefetch(l.s.view.folder, batch)
}

// entriesFrom yields the entries in l.ranges from a slot on. The command's own iteration reports any error.
func (l *lookahead) entriesFrom(from int) iter.Seq2[int, *folders.Entry] {
	return func(yield func(int, *folders.Entry) bool) {
		var err error
		for _, r := range l.ranges {
			for i, e := range l.s.entries([]slotRange{{max(r.from, from), r.to}}, &err) {
				if !yield(i, e) {
					return
				}
			}
		}
	}
}

// Package mimeparse reads a message as its recipient's mail program might: its header, its parts as
// streams of decoded content, and its text.
//
// It never gives up. What is strange is noted as an oddity, and a message whose structure could
// not be read to its end is Unreadable, never clean. Memory is bounded, whatever the size.
//
//	m := mimeparse.Open(r, mimeparse.First)
//	for p := m.Next(); p != nil; p = m.Next() {
//		// p.Type, p.Names(), p.Header; p is an io.Reader of the decoded content
//	}
//	// m.Oddities(), m.Err()
//
// Look does it all for rules and the classifier.
package mimeparse

import (
	"bytes"
	"io"
)

// Limits of the walk. Behind them the rest is given as it is, and an oddity is noted.
const (
	MaxDepth    = 50     // levels of multiparts and messages inside messages
	MaxParts    = 10_000 // parts of all levels
	MaxBoundary = 1000   // bytes of a boundary
)

// usualOutside is how long the line for old programs is at most, or what a mailing list adds.
const usualOutside = 2000

// Reading is a way to read what can be read in two ways. First is what most programs do. Where
// Oddities.Ambiguous, read the message again with Second, and inspect that too.
type Reading int

// The readings.
const (
	First Reading = iota
	Second
)

// Message reads one message from its beginning to its end.
type Message struct {
	Header Header

	src    source
	fields headerReader
	how    Reading
	depth  int // of its first part
	shared *shared

	part    *Part    // the last one that Next has returned
	inner   *Message // the message inside of it
	started bool
	outside bool // text outside of all parts may follow
}

// shared is what a message has in common with those inside of it.
type shared struct {
	odd   Oddities
	parts int
}

// Open reads the header of a message. Parts are read as Next asks for them.
func Open(r io.Reader, how Reading) *Message {
	m := &Message{shared: new(shared)}
	m.open(r, how)
	return m
}

// Reset makes m read another message, with the memory that it has: some 100 KiB at most. It saves
// most allocations. What m gave before stays valid, but for parts.
func (m *Message) Reset(r io.Reader, how Reading) {
	*m.shared = shared{}
	m.depth = 0
	m.open(r, how)
}

func (m *Message) open(r io.Reader, how Reading) {
	largest := largeBuffer
	if m.depth > 0 {
		largest = innerBuffer
	}
	m.src.reset(r, how, largest)
	m.how = how
	m.part, m.inner, m.started, m.outside = nil, nil, false, false
	m.Header = m.header()
}

func (m *Message) header() Header {
	h, odd := m.fields.read(&m.src, m.how)
	m.shared.odd |= odd
	return h
}

// Oddities returns what was strange up to here. It is complete when Next has returned nil.
func (m *Message) Oddities() Oddities { return m.shared.odd }

// Err returns the error of the reader that Open was given: then the message was not read to
// its end. It is nil for whatever the message does.
func (m *Message) Err() error { return m.src.err }

// Size returns how many bytes of the message were read up to here.
func (m *Message) Size() int64 { return m.src.size }

// Next returns the next part, and nil behind the last one. The first is the message itself,
// with its own header. What was not read of the part before is skipped.
func (m *Message) Next() *Part {
	if m.inner != nil {
		if p := m.inner.Next(); p != nil {
			return p
		}
		m.inner = nil
	}
	if !m.started {
		m.started = true
		return m.begin(m.Header)
	}
	if m.part != nil {
		if p := m.enter(); p != nil {
			return p
		}
		m.part.skip()
		if m.part.Kind == Outside && m.part.came > usualOutside {
			m.shared.odd |= OutsideText
		}
		if p := m.follow(m.part); p != nil {
			return p
		}
	}
	if m.shared.parts >= MaxParts && len(m.src.open) > 0 {
		m.shared.odd |= ManyParts
		m.src.open = m.src.open[:0]
		m.src.bol = false
		m.outside = true
	}
	for {
		if m.outside {
			m.outside = false
			if p := m.between(); p != nil {
				return p
			}
		}
		d, ok := m.src.delimiter()
		m.shared.odd |= m.src.odd
		if !ok {
			m.close(0)
			return nil
		}
		m.close(d.index + 1)
		b := &m.src.open[d.index]
		if d.last {
			b.ended, m.outside = true, true
			continue
		}
		if b.ended {
			m.shared.odd |= AfterEnd
		}
		b.seen = true
		if m.src.atEnd() { // it should have been the last one
			continue
		}
		return m.begin(m.header())
	}
}

// enter opens what the last part holds, if that has to be decoded first, and returns its first
// part: a message inside the message, or a multipart in base64.
func (m *Message) enter() *Part {
	p := m.part
	if p.started || p.Kind != Inside && !p.packed {
		return nil
	}
	m.inner = &Message{shared: m.shared, depth: p.Depth}
	if p.Kind == Inside {
		m.inner.depth++
		m.inner.open(content{p}, m.how)
	} else {
		m.inner.how = m.how
		m.inner.src.reset(content{p}, m.how, innerBuffer)
		m.inner.src.open = append(m.inner.src.open, boundary{line: p.boundary})
		m.inner.started, m.inner.outside = true, true
	}
	return m.inner.Next()
}

// close forgets the multiparts from the given one on. Their text has ended.
func (m *Message) close(from int) {
	for _, b := range m.src.open[from:] {
		switch {
		case !b.seen && b.text:
			m.shared.odd |= NoBoundary
		case !b.ended:
			m.shared.odd |= NoEnd
		}
	}
	m.src.open = m.src.open[:from]
}

// between returns the text outside of parts that follows, if there is any.
func (m *Message) between() *Part {
	for {
		data := m.src.piece()
		if data == nil {
			return nil
		}
		rest := bytes.TrimLeft(data, " \t\r\n")
		if len(rest) > 0 {
			m.src.unread(rest)
			if n := len(m.src.open); n > 0 {
				m.src.open[n-1].text = true
			}
			m.part = &Part{m: m, Kind: Outside, Type: "text/plain", Depth: m.depth + len(m.src.open)}
			m.part.open()
			m.part.broken = true
			return m.part
		}
	}
}

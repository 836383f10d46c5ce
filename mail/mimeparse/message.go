// Package mimeparse reads a message as its recipient's mail program might: its header, its parts as
// streams of decoded content, and its text.
//
// It never gives up. What is strange is noted as an oddity, and a message whose structure could
// not be read to its end is Unreadable, never clean. Memory is bounded, whatever the size.
//
//	m := mimeparse.Open(r, mimeparse.Primary)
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

// maxPreambleBytes is how long the line for old programs is at most, or what a mailing list adds.
const maxPreambleBytes = 2000

// Mode is a way to read what can be read in two ways. First is what most programs do. Where
// Oddities.Ambiguous, read the message again with Second, and inspect that too.
type Mode int

// The readings.
const (
	Primary Mode = iota
	Alternate
)

// Message reads one message from its beginning to its end.
type Message struct {
	Header Header

	src          source
	headerReader headerReader
	mode         Mode
	depth        int // of its first part
	shared       *sharedState

	part         *Part    // the last one that Next has returned
	inner        *Message // the message inside of it
	started      bool
	betweenParts bool // text outside of all parts may follow
}

// sharedState is what a message has in common with those inside of it.
type sharedState struct {
	anomalies Anomalies
	parts     int
}

// Open reads the header of a message. Parts are read as Next asks for them.
func Open(r io.Reader, mode Mode) *Message {
	m := &Message{shared: new(sharedState)}
	m.open(r, mode)
	return m
}

// Reset makes m read another message, with the memory that it has: some 100 KiB at most. It saves
// most allocations. What m gave before stays valid, but for parts.
func (m *Message) Reset(r io.Reader, mode Mode) {
	*m.shared = sharedState{}
	m.depth = 0
	m.open(r, mode)
}

func (m *Message) open(r io.Reader, mode Mode) {
	maxBuffer := maxBufferSize
	if m.depth > 0 {
		maxBuffer = maxNestedBufferSize
	}
	m.src.reset(r, mode, maxBuffer)
	m.mode = mode
	m.part, m.inner, m.started, m.betweenParts = nil, nil, false, false
	m.Header = m.readHeader()
}

func (m *Message) readHeader() Header {
	h, anomalies := m.headerReader.read(&m.src, m.mode)
	m.shared.anomalies |= anomalies
	return h
}

// Anomalies returns what was strange up to here. It is complete when Next has returned nil.
func (m *Message) Anomalies() Anomalies { return m.shared.anomalies }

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
		return m.beginPart(m.Header)
	}
	if m.part != nil {
		if p := m.openNested(); p != nil {
			return p
		}
		m.part.skip()
		if m.part.Kind == Outside && m.part.decodedBytes > maxPreambleBytes {
			m.shared.anomalies |= OutsideText
		}
		if p := m.nextEmbeddedPart(m.part); p != nil {
			return p
		}
	}
	if m.shared.parts >= MaxParts && len(m.src.boundaries) > 0 {
		m.shared.anomalies |= TooManyParts
		m.src.boundaries = m.src.boundaries[:0]
		m.src.bol = false
		m.betweenParts = true
	}
	for {
		if m.betweenParts {
			m.betweenParts = false
			if p := m.nextOutsidePart(); p != nil {
				return p
			}
		}
		d, ok := m.src.readDelimiter()
		m.shared.anomalies |= m.src.anomalies
		if !ok {
			m.closeBoundaries(0)
			return nil
		}
		m.closeBoundaries(d.index + 1)
		b := &m.src.boundaries[d.index]
		if d.isClose {
			b.closed, m.betweenParts = true, true
			continue
		}
		if b.closed {
			m.shared.anomalies |= PartAfterClose
		}
		b.seen = true
		if m.src.atEnd() { // it should have been the last one
			continue
		}
		return m.beginPart(m.readHeader())
	}
}

// openNested opens what the last part holds, if that has to be decoded first, and returns its first
// part: a message inside the message, or a multipart in base64.
func (m *Message) openNested() *Part {
	p := m.part
	if p.started || p.Kind != NestedMessage && !p.encodedMultipart {
		return nil
	}
	m.inner = &Message{shared: m.shared, depth: p.Depth}
	if p.Kind == NestedMessage {
		m.inner.depth++
		m.inner.open(contentReader{p}, m.mode)
	} else {
		m.inner.mode = m.mode
		m.inner.src.reset(contentReader{p}, m.mode, maxNestedBufferSize)
		m.inner.src.boundaries = append(m.inner.src.boundaries, boundary{line: p.boundary})
		m.inner.started, m.inner.betweenParts = true, true
	}
	return m.inner.Next()
}

// closeBoundaries forgets the multiparts from the given one on. Their text has ended.
func (m *Message) closeBoundaries(from int) {
	for _, b := range m.src.boundaries[from:] {
		switch {
		case !b.seen && b.hasOutsideText:
			m.shared.anomalies |= NoBoundary
		case !b.closed:
			m.shared.anomalies |= NoCloseDelimiter
		}
	}
	m.src.boundaries = m.src.boundaries[:from]
}

// nextOutsidePart returns the text outside of parts that follows, if there is any.
func (m *Message) nextOutsidePart() *Part {
	for {
		data := m.src.readChunk()
		if data == nil {
			return nil
		}
		rest := bytes.TrimLeft(data, " \t\r\n")
		if len(rest) > 0 {
			m.src.unread(rest)
			if n := len(m.src.boundaries); n > 0 {
				m.src.boundaries[n-1].hasOutsideText = true
			}
			m.part = &Part{m: m, Kind: Outside, Type: "text/plain", Depth: m.depth + len(m.src.boundaries)}
			m.part.open()
			m.part.malformed = true
			return m.part
		}
	}
}

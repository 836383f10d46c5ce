// Package mimeparse is a lenient, streaming MIME parser that interprets a message as the recipient's mail client
// might. A Message provides the Header and each Part as a stream of decoded content.
//
// Parsing never fails. Irregularities are recorded as Anomalies, and a message whose structure cannot be parsed
// completely is Unreadable, never clean. Memory use is bounded regardless of message size.
//
//	m := mimeparse.Open(r, mimeparse.Primary)
//	for p := m.Next(); p != nil; p = m.Next() {
//		// p.Type, p.Names(), p.Header; p is an io.Reader of the decoded content
//	}
//	// m.Anomalies(), m.Err()
//
// Summarize parses a whole message into a Summary for the filter rules and the classifier.
package mimeparse

import (
	"bytes"
	"io"
)

// Parser limits. Content beyond them is returned unparsed, and an anomaly is recorded.
const (
	MaxDepth    = 50     // nesting levels of multiparts and attached messages
	MaxParts    = 10_000 // total parts at all levels
	MaxBoundary = 1000   // bytes in a boundary
)

// maxPreambleBytes is the longest preamble or epilogue that is considered normal, such as a note for non-MIME
// clients or a mailing list footer.
const maxPreambleBytes = 2000

// Mode selects how an ambiguous message is interpreted. Primary follows most mail clients. If Anomalies.Ambiguous
// is true, also parse and inspect the message in Alternate mode.
type Mode int

// The parsing modes.
const (
	Primary Mode = iota
	Alternate
)

// Message parses one message in a single pass.
type Message struct {
	Header Header

	// KeepWhole selects the text/plain parts that are not split at uuencoded files. It may be nil.
	KeepWhole func(*Part) bool

	src          source
	headerReader headerReader
	mode         Mode
	depth        int // nesting depth of its first part
	shared       *sharedState

	part         *Part    // the part most recently returned by Next
	inner        *Message // parser for the content nested in part
	started      bool
	betweenParts bool // a preamble or epilogue may follow
}

// sharedState is the state that a message shares with its nested messages.
type sharedState struct {
	anomalies Anomalies
	parts     int
	hasReport bool // a multipart/report has started (RFC 6522)
}

// Open reads the header of a message. The parts are read on demand by Next.
func Open(r io.Reader, mode Mode) *Message {
	m := &Message{shared: new(sharedState)}
	m.open(r, mode)
	return m
}

// Reset starts parsing another message. It reuses m's buffers, at most about 100 KiB, which avoids most
// allocations. Values returned earlier remain valid, except for Parts.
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

// Anomalies returns the anomalies found so far. The set is complete once Next has returned nil.
func (m *Message) Anomalies() Anomalies { return m.shared.anomalies }

// Err returns the error of the underlying reader, which means that the message was not read completely. Malformed
// content never causes an error.
func (m *Message) Err() error { return m.src.err }

// Size returns the number of bytes read so far.
func (m *Message) Size() int64 { return m.src.size }

// Next returns the next part, or nil after the last one. The first part is the message itself, with the message
// header. Unread content of the previous part is skipped.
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
		if m.src.atEnd() { // this should have been a close delimiter
			continue
		}
		return m.beginPart(m.readHeader())
	}
}

// openNested starts a nested parser if the current part's content must be decoded before it is parsed, as for an
// attached message or a base64 multipart. It returns the first nested part, or nil.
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
		m.inner.src.boundaries = append(m.inner.src.boundaries, p.newBoundary())
		m.inner.started, m.inner.betweenParts = true, true
	}
	return m.inner.Next()
}

// closeBoundaries ends the open multiparts at index from and deeper, and records any missing delimiters.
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

// nextOutsidePart returns the preamble or epilogue that follows, or nil if it is blank.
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

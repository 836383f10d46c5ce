package sevenbit

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"mime"
	"regexp"
	"slices"
	"strings"
)

// partKind is the structural type of a MIME part.
type partKind byte

const (
	kindLeaf      partKind = iota
	kindMultipart          // parts between boundaries
	kindMessage            // another message with its own header
)

// entity holds the MIME properties declared in a part's header (RFC 2045).
type entity struct {
	kind           partKind
	mediaType      string // "" without a Content-Type
	encoding       string // in lower case, "" without a Content-Transfer-Encoding
	hasMIMEVersion bool   // it has a MIME-Version
	boundary       string
	signed         bool // inside a multipart/signed, whose signature covers its exact octets (RFC 1847)
}

// eventKind is the type of a walker event.
type eventKind byte

const (
	eventField     eventKind = iota // a header field with its line endings, or a piece of an overlong field
	eventHeaderEnd                  // the empty line after a header
	eventContent                    // a body line or a piece of one, without the line ending
	eventLineEnd                    // the line ending of a body line
	eventBoundary                   // a multipart delimiter line
)

// event is one element of a message. data is valid until the next event.
type event struct {
	kind    eventKind
	data    []byte
	partial bool // data is a piece of a field that is too long to parse
}

// walker splits a message into events and tracks the current MIME part. It parses malformed mail as far as the
// parts can be distinguished, and never drops input.
type walker struct {
	src    *bufio.Reader
	part   int // zero-based index of the part that contains the last event
	entity     // that part's header, as far as it has been read

	atPartStart bool     // the next line begins a new part
	boundaries  []string // of the enclosing multiparts, outermost first
	signedDepth int      // depth of the outermost enclosing multipart/signed; 0 if none
	inHeader    bool
	midLine     bool // in the middle of a line
	inLongField bool // in the middle of an overlong field
	pendingEOL  []byte
	buf         []byte
}

func newWalker(r io.Reader) *walker {
	return &walker{src: bufio.NewReaderSize(r, lineBufferSize), inHeader: true}
}

// next returns the next event, or io.EOF at the end of the message.
func (w *walker) next() (event, error) {
	if w.pendingEOL != nil {
		e := event{kind: eventLineEnd, data: w.pendingEOL}
		w.pendingEOL = nil
		return e, nil
	}
	if w.atPartStart {
		w.atPartStart, w.inHeader, w.entity = false, true, entity{signed: w.signedDepth > 0}
		w.part++
	}
	if w.inHeader && !w.inLongField && w.atImplicitBody() {
		return event{kind: eventHeaderEnd, data: []byte("\r\n")}, w.enterBody()
	}
	line, err := w.src.ReadSlice('\n')
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		err = nil
	case len(line) > 0 && err == io.EOF:
		err = nil
	}
	if err != nil {
		return event{}, err
	}
	atLineStart, complete := !w.midLine, line[len(line)-1] == '\n'
	w.midLine = !complete
	if atLineStart {
		if i, last := w.matchBoundary(line); i >= 0 {
			return w.crossBoundary(line, i, last)
		}
	}
	if w.inHeader {
		return w.readField(line, atLineStart)
	}
	if !complete {
		if n := len(line); n > 1 && line[n-1] == '\r' { // possibly the first half of a CRLF
			w.src.UnreadByte()
			line = line[:n-1]
		}
		return event{kind: eventContent, data: line}, nil
	}
	text := bytes.TrimSuffix(line[:len(line)-1], []byte("\r"))
	w.pendingEOL = line[len(text):]
	return event{kind: eventContent, data: text}, nil
}

// atImplicitBody reports whether the next line is body text although no empty line has ended the header. Scripts
// often omit that line.
func (w *walker) atImplicitBody() bool {
	line, _ := w.src.Peek(1000)
	if i := bytes.IndexByte(line, '\n'); i >= 0 {
		line = line[:i]
	}
	if len(bytes.TrimRight(line, "\r")) == 0 {
		return false
	}
	if i, _ := w.matchBoundary(line); i >= 0 || bytes.HasPrefix(line, []byte("From ")) || bytes.HasPrefix(line, []byte(">From ")) {
		return false
	}
	name, _, ok := bytes.Cut(line, []byte(":"))
	name = bytes.TrimRight(name, " \t")
	return !ok || len(name) == 0 || bytes.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r >= 0x7f })
}

// readField reads a whole field, or the end of the header.
func (w *walker) readField(line []byte, atLineStart bool) (event, error) {
	w.buf = append(w.buf[:0], line...) // further reads invalidate line
	if w.inLongField {
		w.inLongField = w.midLine || w.hasContinuation()
		return event{kind: eventField, data: w.buf, partial: true}, nil
	}
	if atLineStart && len(bytes.TrimRight(w.buf, "\r\n")) == 0 {
		return event{kind: eventHeaderEnd, data: w.buf}, w.enterBody()
	}
	for w.midLine || w.hasContinuation() {
		if len(w.buf) > maxField {
			w.inLongField = true
			return event{kind: eventField, data: w.buf, partial: true}, nil
		}
		more, err := w.src.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) && (err != io.EOF || len(more) == 0) {
			if err == io.EOF {
				break
			}
			return event{}, err
		}
		w.midLine = more[len(more)-1] != '\n'
		w.buf = append(w.buf, more...)
	}
	w.parseField(w.buf)
	return event{kind: eventField, data: w.buf}, nil
}

// hasContinuation reports whether the next line belongs to the field (RFC 5322 section 2.2.3).
func (w *walker) hasContinuation() bool {
	b, err := w.src.Peek(1)
	return err == nil && (b[0] == ' ' || b[0] == '\t')
}

// parseField records the MIME properties that a header field declares.
func (w *walker) parseField(f []byte) {
	name, value, ok := strings.Cut(string(f), ":")
	if !ok {
		return
	}
	value = strings.TrimSpace(strings.NewReplacer("\r", "", "\n", "").Replace(value))
	switch strings.ToLower(strings.TrimRight(name, " \t")) {
	case "mime-version":
		w.hasMIMEVersion = true
	case "content-transfer-encoding":
		if w.encoding == "" {
			word, _, _ := strings.Cut(strings.NewReplacer(";", " ", "(", " ").Replace(value), " ")
			w.encoding = strings.ToLower(word)
		}
	case "content-type":
		if w.mediaType == "" {
			w.mediaType, w.boundary = parseContentType(value)
		}
	}
}

// boundaryParam finds the boundary parameter in any case. Searching a lower-cased copy would give wrong offsets,
// because lowercasing expands invalid UTF-8.
var boundaryParam = regexp.MustCompile(`(?i)boundary=`)

// parseContentType extracts the media type and boundary, even from a malformed value.
func parseContentType(value string) (mediaType, boundary string) {
	t, params, err := mime.ParseMediaType(value)
	if err == nil {
		return t, params["boundary"]
	}
	t, rest, _ := strings.Cut(value, ";")
	if at := boundaryParam.FindStringIndex(rest); at != nil {
		rest = strings.TrimLeft(rest[at[1]:], " \t")
		if strings.HasPrefix(rest, `"`) {
			boundary, _, _ = strings.Cut(rest[1:], `"`)
		} else if end := strings.IndexAny(rest, "; \t"); end >= 0 {
			boundary = rest[:end]
		} else {
			boundary = rest
		}
	}
	t = strings.ToLower(strings.TrimSpace(t))
	if t == "" {
		t = "text/plain" // non-empty, to record that the header is present
	}
	return t, boundary
}

// enterBody ends the current header and sets up the body according to its media type.
func (w *walker) enterBody() error {
	w.inHeader = false
	encoded := w.encoding == "base64" || w.encoding == "quoted-printable" // invalid for an attached message, but it occurs
	switch {
	case strings.HasPrefix(w.mediaType, "multipart/") && w.boundary != "":
		w.kind = kindMultipart
		if w.boundaries = append(w.boundaries, w.boundary); len(w.boundaries) > maxDepth {
			return ErrTooManyParts
		}
		if w.signedDepth == 0 && w.mediaType == "multipart/signed" {
			w.signedDepth = len(w.boundaries)
		}
	case (w.mediaType == "message/rfc822" || w.mediaType == "message/global") && !encoded:
		w.kind = kindMessage
		return w.beginPart()
	}
	return nil
}

// matchBoundary returns the index of the multipart that line delimits, or -1. last is true for a close delimiter.
func (w *walker) matchBoundary(line []byte) (i int, last bool) {
	if !bytes.HasPrefix(line, []byte("--")) {
		return -1, false
	}
	text := strings.TrimRight(string(line[2:min(len(line), 1000)]), " \t\r\n")
	for i, boundary := range slices.Backward(w.boundaries) {
		if text == boundary {
			return i, false
		}
		if len(text) == len(boundary)+2 && strings.HasPrefix(text, boundary) && strings.HasSuffix(text, "--") {
			return i, true
		}
	}
	return -1, false
}

// crossBoundary handles a delimiter of multipart i, which also ends all parts nested in it.
func (w *walker) crossBoundary(line []byte, i int, last bool) (event, error) {
	w.inLongField = false
	if !last {
		i++
	}
	if w.boundaries = w.boundaries[:i]; i < w.signedDepth {
		w.signedDepth = 0
	}
	if last {
		w.inHeader, w.entity = false, entity{kind: kindMultipart, signed: w.signedDepth > 0} // the epilogue belongs to no part
		return event{kind: eventBoundary, data: line}, nil
	}
	return event{kind: eventBoundary, data: line}, w.beginPart()
}

// beginPart starts a new part at the next line.
func (w *walker) beginPart() error {
	if w.atPartStart = true; w.part+2 > maxParts {
		return ErrTooManyParts
	}
	return nil
}

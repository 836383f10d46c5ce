package sevenbit

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"mime"
	"regexp"
	"strings"
)

// partKind is what a part holds.
type partKind byte

const (
	kindLeaf      partKind = iota
	kindMultipart          // parts between boundaries
	kindMessage            // another message with its own header
)

// entity is what the header of a part says (RFC 2045).
type entity struct {
	kind           partKind
	mediaType      string // "" without a Content-Type
	encoding       string // in lower case, "" without a Content-Transfer-Encoding
	hasMIMEVersion bool   // it has a MIME-Version
	boundary       string
	signed         bool // it stands in a multipart/signed, whose signature is about its octets (RFC 1847)
}

// eventKind tells what a walker has found.
type eventKind byte

const (
	eventField     eventKind = iota // a header field with its line ends, or a piece of one that is too long
	eventHeaderEnd                  // the empty line behind a header
	eventContent                    // a line, or a piece of one, without its end
	eventLineEnd                    // the end of that line
	eventBoundary                   // a line between the parts of a multipart
)

// event is one step through a message. data is good until the next.
type event struct {
	kind    eventKind
	data    []byte
	partial bool // a piece of a field that is too long to be looked at
}

// walker reads a message and knows in which part it is. Broken mail is read as far as
// its parts can be told apart; nothing is left out.
type walker struct {
	src    *bufio.Reader
	part   int // number of the part that the last event belongs to, from 0
	entity     // its header, as far as it was read

	atPartStart bool     // the next line begins a new part
	boundaries  []string // boundaries of the multiparts around, the outermost first
	signedDepth int      // how many of them there are up to a signed one; 0: none is signed
	inHeader    bool
	midLine     bool // amid a line
	inLongField bool // amid a field that is too long
	pendingEOL  []byte
	buf         []byte
}

func newWalker(r io.Reader) *walker {
	return &walker{src: bufio.NewReaderSize(r, lineBufferSize), inHeader: true}
}

// next is the next step; io.EOF: there is none.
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
		if n := len(line); n > 1 && line[n-1] == '\r' { // half of a line end
			w.src.UnreadByte()
			line = line[:n-1]
		}
		return event{kind: eventContent, data: line}, nil
	}
	text := bytes.TrimSuffix(line[:len(line)-1], []byte("\r"))
	w.pendingEOL = line[len(text):]
	return event{kind: eventContent, data: text}, nil
}

// atImplicitBody reports whether the next line is text, though no empty line has ended the
// header: scripts forget it.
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
	w.buf = append(w.buf[:0], line...) // looking ahead spoils line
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

// parseField keeps what a field says about the part.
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

// A search in the text in small letters would find another place: octets that are no UTF-8
// get longer there.
var boundaryParam = regexp.MustCompile(`(?i)boundary=`)

// parseContentType reads type and boundary, as far as they can be read.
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
		t = "text/plain" // it is there, whatever it says
	}
	return t, boundary
}

// enterBody goes from a header to what stands behind it.
func (w *walker) enterBody() error {
	w.inHeader = false
	encoded := w.encoding == "base64" || w.encoding == "quoted-printable" // which is not allowed, and seen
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

// matchBoundary finds the multipart whose boundary a line is; last: it ends there.
func (w *walker) matchBoundary(line []byte) (i int, last bool) {
	if !bytes.HasPrefix(line, []byte("--")) {
		return -1, false
	}
	text := strings.TrimRight(string(line[2:min(len(line), 1000)]), " \t\r\n")
	for i := len(w.boundaries) - 1; i >= 0; i-- {
		if text == w.boundaries[i] {
			return i, false
		}
		if len(text) == len(w.boundaries[i])+2 && strings.HasPrefix(text, w.boundaries[i]) && strings.HasSuffix(text, "--") {
			return i, true
		}
	}
	return -1, false
}

// crossBoundary goes over the boundary of the multipart i, which ends all that is open in it.
func (w *walker) crossBoundary(line []byte, i int, last bool) (event, error) {
	w.inLongField = false
	if !last {
		i++
	}
	if w.boundaries = w.boundaries[:i]; i < w.signedDepth {
		w.signedDepth = 0
	}
	if last {
		w.inHeader, w.entity = false, entity{kind: kindMultipart, signed: w.signedDepth > 0} // what follows is nobody's
		return event{kind: eventBoundary, data: line}, nil
	}
	return event{kind: eventBoundary, data: line}, w.beginPart()
}

// beginPart lets a new part begin with the next line.
func (w *walker) beginPart() error {
	if w.atPartStart = true; w.part+2 > maxParts {
		return ErrTooManyParts
	}
	return nil
}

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

// kind is what a part holds.
type kind byte

const (
	leaf    kind = iota
	several      // parts between boundaries
	message      // another message with its own header
)

// entity is what the header of a part says (RFC 2045).
type entity struct {
	kind      kind
	mediaType string // "" without a Content-Type
	encoding  string // in lower case, "" without a Content-Transfer-Encoding
	mime      bool   // it has a MIME-Version
	boundary  string
	signed    bool // it stands in a multipart/signed, whose signature is about its octets (RFC 1847)
}

// eventKind tells what a walker has found.
type eventKind byte

const (
	field     eventKind = iota // a header field with its line ends, or a piece of one that is too long
	headerEnd                  // the empty line behind a header
	content                    // a line, or a piece of one, without its end
	lineEnd                    // the end of that line
	boundary                   // a line between the parts of a multipart
)

// event is one step through a message. data is good until the next.
type event struct {
	kind eventKind
	data []byte
	long bool // a piece of a field that is too long to be looked at
}

// walker reads a message and knows in which part it is. Broken mail is read as far as
// its parts can be told apart; nothing is left out.
type walker struct {
	src    *bufio.Reader
	part   int // number of the part that the last event belongs to, from 0
	entity     // its header, as far as it was read

	fresh  bool     // the next line begins a new part
	open   []string // boundaries of the multiparts around, the outermost first
	seal   int      // how many of them there are up to a signed one; 0: none is signed
	header bool
	mid    bool // amid a line
	long   bool // amid a field that is too long
	end    []byte
	buf    []byte
}

func newWalker(r io.Reader) *walker {
	return &walker{src: bufio.NewReaderSize(r, lineSize), header: true}
}

// next is the next step; io.EOF: there is none.
func (w *walker) next() (event, error) {
	if w.end != nil {
		e := event{kind: lineEnd, data: w.end}
		w.end = nil
		return e, nil
	}
	if w.fresh {
		w.fresh, w.header, w.entity = false, true, entity{signed: w.seal > 0}
		w.part++
	}
	if w.header && !w.long && w.headerless() {
		return event{kind: headerEnd, data: []byte("\r\n")}, w.enter()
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
	begins, whole := !w.mid, line[len(line)-1] == '\n'
	w.mid = !whole
	if begins {
		if i, last := w.match(line); i >= 0 {
			return w.cross(line, i, last)
		}
	}
	if w.header {
		return w.headerLine(line, begins)
	}
	if !whole {
		if n := len(line); n > 1 && line[n-1] == '\r' { // half of a line end
			w.src.UnreadByte()
			line = line[:n-1]
		}
		return event{kind: content, data: line}, nil
	}
	text := bytes.TrimSuffix(line[:len(line)-1], []byte("\r"))
	w.end = line[len(text):]
	return event{kind: content, data: text}, nil
}

// headerless reports whether the next line is text, though no empty line has ended the
// header: scripts forget it.
func (w *walker) headerless() bool {
	line, _ := w.src.Peek(1000)
	if i := bytes.IndexByte(line, '\n'); i >= 0 {
		line = line[:i]
	}
	if len(bytes.TrimRight(line, "\r")) == 0 {
		return false
	}
	if i, _ := w.match(line); i >= 0 || bytes.HasPrefix(line, []byte("From ")) || bytes.HasPrefix(line, []byte(">From ")) {
		return false
	}
	name, _, ok := bytes.Cut(line, []byte(":"))
	name = bytes.TrimRight(name, " \t")
	return !ok || len(name) == 0 || bytes.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r >= 0x7f })
}

// headerLine reads a whole field, or the end of the header.
func (w *walker) headerLine(line []byte, begins bool) (event, error) {
	w.buf = append(w.buf[:0], line...) // looking ahead spoils line
	if w.long {
		w.long = w.mid || w.continues()
		return event{kind: field, data: w.buf, long: true}, nil
	}
	if begins && len(bytes.TrimRight(w.buf, "\r\n")) == 0 {
		return event{kind: headerEnd, data: w.buf}, w.enter()
	}
	for w.mid || w.continues() {
		if len(w.buf) > maxField {
			w.long = true
			return event{kind: field, data: w.buf, long: true}, nil
		}
		more, err := w.src.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) && (err != io.EOF || len(more) == 0) {
			if err == io.EOF {
				break
			}
			return event{}, err
		}
		w.mid = more[len(more)-1] != '\n'
		w.buf = append(w.buf, more...)
	}
	w.note(w.buf)
	return event{kind: field, data: w.buf}, nil
}

// continues reports whether the next line belongs to the field (RFC 5322 section 2.2.3).
func (w *walker) continues() bool {
	b, err := w.src.Peek(1)
	return err == nil && (b[0] == ' ' || b[0] == '\t')
}

// note keeps what a field says about the part.
func (w *walker) note(f []byte) {
	name, value, ok := strings.Cut(string(f), ":")
	if !ok {
		return
	}
	value = strings.TrimSpace(strings.NewReplacer("\r", "", "\n", "").Replace(value))
	switch strings.ToLower(strings.TrimRight(name, " \t")) {
	case "mime-version":
		w.mime = true
	case "content-transfer-encoding":
		if w.encoding == "" {
			word, _, _ := strings.Cut(strings.NewReplacer(";", " ", "(", " ").Replace(value), " ")
			w.encoding = strings.ToLower(word)
		}
	case "content-type":
		if w.mediaType == "" {
			w.mediaType, w.boundary = contentType(value)
		}
	}
}

// A search in the text in small letters would find another place: octets that are no UTF-8
// get longer there.
var boundaryWord = regexp.MustCompile(`(?i)boundary=`)

// contentType reads type and boundary, as far as they can be read.
func contentType(value string) (mediaType, boundary string) {
	t, params, err := mime.ParseMediaType(value)
	if err == nil {
		return t, params["boundary"]
	}
	t, rest, _ := strings.Cut(value, ";")
	if at := boundaryWord.FindStringIndex(rest); at != nil {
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

// enter goes from a header to what stands behind it.
func (w *walker) enter() error {
	w.header = false
	encoded := w.encoding == "base64" || w.encoding == "quoted-printable" // which is not allowed, and seen
	switch {
	case strings.HasPrefix(w.mediaType, "multipart/") && w.boundary != "":
		w.kind = several
		if w.open = append(w.open, w.boundary); len(w.open) > maxDepth {
			return ErrTooMany
		}
		if w.seal == 0 && w.mediaType == "multipart/signed" {
			w.seal = len(w.open)
		}
	case (w.mediaType == "message/rfc822" || w.mediaType == "message/global") && !encoded:
		w.kind = message
		return w.begin()
	}
	return nil
}

// match finds the multipart whose boundary a line is; last: it ends there.
func (w *walker) match(line []byte) (i int, last bool) {
	if !bytes.HasPrefix(line, []byte("--")) {
		return -1, false
	}
	text := strings.TrimRight(string(line[2:min(len(line), 1000)]), " \t\r\n")
	for i := len(w.open) - 1; i >= 0; i-- {
		if text == w.open[i] {
			return i, false
		}
		if len(text) == len(w.open[i])+2 && strings.HasPrefix(text, w.open[i]) && strings.HasSuffix(text, "--") {
			return i, true
		}
	}
	return -1, false
}

// cross goes over the boundary of the multipart i, which ends all that is open in it.
func (w *walker) cross(line []byte, i int, last bool) (event, error) {
	w.long = false
	if !last {
		i++
	}
	if w.open = w.open[:i]; i < w.seal {
		w.seal = 0
	}
	if last {
		w.header, w.entity = false, entity{kind: several, signed: w.seal > 0} // what follows is nobody's
		return event{kind: boundary, data: line}, nil
	}
	return event{kind: boundary, data: line}, w.begin()
}

// begin lets a new part begin with the next line.
func (w *walker) begin() error {
	if w.fresh = true; w.part+2 > maxParts {
		return ErrTooMany
	}
	return nil
}

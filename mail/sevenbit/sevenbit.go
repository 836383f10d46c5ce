// Package sevenbit writes a message again as 7-bit text, for a server that takes
// nothing else (RFC 6152 section 3): 8-bit parts become quoted-printable or base64,
// wherever they stand, and 8-bit header fields encoded words. Whoever decodes the
// result reads the same octets. Parts with lines that are longer than SMTP has them are
// encoded for every server, for what becomes of such lines is anybody's guess.
//
// What is signed by S/MIME or PGP stays 8-bit text, or nobody could verify it. Only lines that are too long are
// broken there, too: no server has to take them, and a reader is better off with the text than with the signature.
//
// A message is read as a stream, line by line, several times: Look finds out what each
// part needs, Reader writes it. Neither holds more than a line or a header field, and
// a few octets for each part.
package sevenbit

import (
	"errors"
	"fmt"
	"io"
	"slices"
)

// Limits of what is converted. Mail that people send stays far below them.
const (
	maxParts = 10_000
	maxDepth = 100 // multiparts and messages within each other
	maxField = 64 << 10
	lineSize = 64 << 10 // longer lines come in pieces
)

// ErrTooMany is the answer for a message with more parts than are converted.
var ErrTooMany = fmt.Errorf("the message has more than %d MIME parts or more than %d nesting levels", maxParts, maxDepth)

// treatment is what is done with a part.
type treatment byte

const (
	asItIs  treatment = iota
	relabel           // it says 8bit or binary and is 7-bit, or holds what is converted
	quoted            // to quoted-printable
	based             // to base64
	escaped           // it says quoted-printable, with 8-bit octets in it: these are quoted, too
	cleaned           // it says base64, with 8-bit octets in it: nobody decodes these
	named   = 1 << 6  // and is given a charset: it has no Content-Type and is UTF-8
	unnamed = 1 << 7  // and is given a MIME-Version
	how     = named - 1
)

// Plan says how a message becomes 7-bit text, or one without long lines.
type Plan struct {
	parts []treatment
	size  int64
	eight bool // the server takes 8-bit text
	fold  bool // a line of a header, or of what nobody reads, is too long

	breaks bool // signatures, too
}

// Size is the number of octets that Reader gives.
func (p *Plan) Size() int64 { return p.size }

// Look reads a message through; open gives it from its beginning, each time the same.
// A nil plan says that it is 7-bit text already, and has no long lines.
func Look(open func() (io.ReadCloser, error)) (*Plan, error) { return look(open, Plan{}) }

// LookAtSigned is Look for a server that has refused 8-bit text: what is signed gets another form, too.
func LookAtSigned(open func() (io.ReadCloser, error)) (*Plan, error) {
	return look(open, Plan{breaks: true})
}

// LookAtLines is Look for a server that takes 8-bit text.
func LookAtLines(open func() (io.ReadCloser, error)) (*Plan, error) {
	return look(open, Plan{eight: true})
}

func look(open func() (io.ReadCloser, error), how Plan) (*Plan, error) {
	r, err := open()
	if err != nil {
		return nil, err
	}
	p, err := survey(r, how)
	r.Close()
	if p == nil || err != nil {
		return nil, err
	}
	if r, err = open(); err != nil {
		return nil, err
	}
	defer r.Close()
	p.size, err = io.Copy(io.Discard, p.Reader(r))
	return p, err
}

// Reader gives the message r, which Look has read, as 7-bit text.
func (p *Plan) Reader(r io.Reader) io.Reader {
	return &converter{walker: newWalker(r), plan: p}
}

// survey finds out what each part needs.
func survey(r io.Reader, how Plan) (*Plan, error) {
	w := newWalker(r)
	var parts []measure
	eight, long := false, false
	p, takesEight := &how, how.eight
	for {
		e, err := w.next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
		for len(parts) <= w.part {
			parts = append(parts, measure{utf8: true})
		}
		m := &parts[w.part]
		switch e.kind {
		case field:
			eight = eight || !isASCII(e.data)
			p.fold = p.fold || hasLongLine(e.data)
		case headerEnd:
			m.entity = w.entity
			m.signed = m.signed && !how.breaks
		case content:
			if w.kind == leaf {
				m.count(e.data)
				long = long || m.long
			} else {
				p.fold = p.fold || len(e.data) > maxLine
			}
			eight = eight || m.eight > 0 || w.kind != leaf && !isASCII(e.data)
		}
	}
	if !long && !p.fold && (!eight || takesEight) {
		return nil, nil
	}
	p.parts = make([]treatment, len(parts))
	sealed := slices.ContainsFunc(parts, func(m measure) bool { return m.signed && m.eight > 0 && !m.long })
	for i := range parts {
		if m := &parts[i]; !takesEight && (m.kind == leaf || !sealed) || m.long && m.kind == leaf {
			p.parts[i] = m.treatment(i == 0)
		}
	}
	return p, nil
}

// IsTooMany reports that a message has too many parts to be converted.
func IsTooMany(err error) bool { return errors.Is(err, ErrTooMany) }

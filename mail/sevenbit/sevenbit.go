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
	maxParts       = 10_000
	maxDepth       = 100 // multiparts and messages within each other
	maxField       = 64 << 10
	lineBufferSize = 64 << 10 // longer lines come in pieces
)

// ErrTooManyParts is the answer for a message with more parts than are converted.
var ErrTooManyParts = fmt.Errorf("the message has more than %d MIME parts or more than %d nesting levels", maxParts, maxDepth)

// action is what is done with a part.
type action byte

const (
	unchanged      action   = iota
	relabel                 // it says 8bit or binary and is 7-bit, or holds what is converted
	encodeQP                // to quoted-printable
	encodeBase64            // to base64
	repairQP                // it says quoted-printable, with 8-bit octets in it: these are quoted, too
	repairBase64            // it says base64, with 8-bit octets in it: nobody decodes these
	addCharset     = 1 << 6 // and is given a charset: it has no Content-Type and is UTF-8
	addMIMEVersion = 1 << 7 // and is given a MIME-Version
	actionMask     = addCharset - 1
)

// Plan says how a message becomes 7-bit text, or one without long lines.
type Plan struct {
	parts     []action
	size      int64
	allow8Bit bool // the server takes 8-bit text
	fold      bool // a line of a header, or of what nobody reads, is too long

	convertSigned bool // signatures, too
}

// Size is the number of octets that Reader gives.
func (p *Plan) Size() int64 { return p.size }

// NewPlan reads a message through; open gives it from its beginning, each time the same.
// A nil plan says that it is 7-bit text already, and has no long lines.
func NewPlan(open func() (io.ReadCloser, error)) (*Plan, error) { return newPlan(open, Plan{}) }

// NewForcedPlan is Look for a server that has refused 8-bit text: what is signed gets another form, too.
func NewForcedPlan(open func() (io.ReadCloser, error)) (*Plan, error) {
	return newPlan(open, Plan{convertSigned: true})
}

// NewLongLinePlan is Look for a server that takes 8-bit text.
func NewLongLinePlan(open func() (io.ReadCloser, error)) (*Plan, error) {
	return newPlan(open, Plan{allow8Bit: true})
}

func newPlan(open func() (io.ReadCloser, error), opts Plan) (*Plan, error) {
	r, err := open()
	if err != nil {
		return nil, err
	}
	p, err := analyze(r, opts)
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

// analyze finds out what each part needs.
func analyze(r io.Reader, opts Plan) (*Plan, error) {
	w := newWalker(r)
	var parts []partStats
	has8Bit, hasLong := false, false
	p, allow8Bit := &opts, opts.allow8Bit
	for {
		e, err := w.next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
		for len(parts) <= w.part {
			parts = append(parts, partStats{validUTF8: true})
		}
		stats := &parts[w.part]
		switch e.kind {
		case eventField:
			has8Bit = has8Bit || !isASCII(e.data)
			p.fold = p.fold || hasLongLine(e.data)
		case eventHeaderEnd:
			stats.entity = w.entity
			stats.signed = stats.signed && !opts.convertSigned
		case eventContent:
			if w.kind == kindLeaf {
				stats.addLine(e.data)
				hasLong = hasLong || stats.hasLongLine
			} else {
				p.fold = p.fold || len(e.data) > maxLine
			}
			has8Bit = has8Bit || stats.nonASCII > 0 || w.kind != kindLeaf && !isASCII(e.data)
		}
	}
	if !hasLong && !p.fold && (!has8Bit || allow8Bit) {
		return nil, nil
	}
	p.parts = make([]action, len(parts))
	hasSigned8Bit := slices.ContainsFunc(parts, func(stats partStats) bool { return stats.signed && stats.nonASCII > 0 && !stats.hasLongLine })
	for i := range parts {
		if stats := &parts[i]; !allow8Bit && (stats.kind == kindLeaf || !hasSigned8Bit) || stats.hasLongLine && stats.kind == kindLeaf {
			p.parts[i] = stats.chooseAction(i == 0)
		}
	}
	return p, nil
}

// IsTooManyParts reports that a message has too many parts to be converted.
func IsTooManyParts(err error) bool { return errors.Is(err, ErrTooManyParts) }

// Package sevenbit converts a message to 7-bit for a server without 8BITMIME (RFC 6152 section 3). At any nesting
// level, 8-bit parts become quoted-printable or base64, and 8-bit headers become encoded words. The decoded content
// is unchanged. Parts with lines longer than SMTP allows are encoded for every server, because servers handle such
// lines unpredictably.
//
// Parts signed with S/MIME or PGP stay 8-bit, so that the signature remains valid. Overlong lines are broken even
// there: no server has to accept them, and delivery matters more than the signature.
//
// The message is streamed several times. NewPlan determines what each part needs and returns a Plan, and
// Plan.Reader produces the output. Neither holds more than one line or header field, plus a few bytes per part.
package sevenbit

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"bsmtpd/mail"
)

// Conversion limits. Normal mail stays far below them.
const (
	maxParts       = 10_000
	maxDepth       = 100 // nesting levels
	maxField       = 64 << 10
	lineBufferSize = 64 << 10 // longer lines are processed in pieces
)

// ErrTooManyParts is returned for a message with too many parts or nesting levels to convert.
var ErrTooManyParts = fmt.Errorf("the message has more than %d MIME parts or more than %d nesting levels", maxParts, maxDepth)

// action is the conversion applied to a part.
type action byte

const (
	unchanged action = iota
	relabel          // labeled 8bit or binary, but 7-bit already or once its subparts are converted
	encodeQP
	encodeBase64
	repairQP                // quoted-printable with raw 8-bit octets, which are escaped
	repairBase64            // base64 with 8-bit octets, which decoders ignore and which are dropped
	addCharset     = 1 << 6 // flag: add a Content-Type to UTF-8 text that has none
	addMIMEVersion = 1 << 7 // flag: add MIME-Version
	actionMask     = addCharset - 1
)

// Plan describes how to convert one message to 7-bit, or only to remove its long lines.
type Plan struct {
	parts     []action
	size      int64
	allow8Bit bool // the server accepts 8-bit data
	fold      bool // a header, preamble or epilogue has an overlong line

	convertSigned bool // convert signed parts too
}

// Size returns the size of the converted message in octets.
func (p *Plan) Size() int64 { return p.size }

// NewPlan analyzes a message for conversion to 7-bit. Each call of open must return the same message from its
// start. The Plan is nil if the message is already 7-bit and has no long lines.
func NewPlan(open func() (io.ReadCloser, error)) (*Plan, error) { return newPlan(open, Plan{}) }

// NewForcedPlan is like NewPlan, but also converts signed parts. It is for a server that has rejected 8-bit data.
func NewForcedPlan(open func() (io.ReadCloser, error)) (*Plan, error) {
	return newPlan(open, Plan{convertSigned: true})
}

// NewLongLinePlan is like NewPlan, but only removes long lines. It is for a server that accepts 8-bit data.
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

// Reader returns the converted form of r, which must be the message from which p was made.
func (p *Plan) Reader(r io.Reader) io.Reader {
	return &converter{walker: newWalker(r), plan: p}
}

// analyze chooses the action for each part. It returns nil if no conversion is needed.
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
			has8Bit = has8Bit || !mail.IsASCII(e.data)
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
			has8Bit = has8Bit || stats.nonASCII > 0 || w.kind != kindLeaf && !mail.IsASCII(e.data)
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

// IsTooManyParts reports whether err is or wraps ErrTooManyParts.
func IsTooManyParts(err error) bool { return errors.Is(err, ErrTooManyParts) }

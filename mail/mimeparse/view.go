package mimeparse

import (
	"io"
	"strings"
)

// Limits of a View.
const (
	MaxText     = 128 << 10 // bytes of all texts
	MaxOutlines = 1000      // parts that are listed
)

// View is what rules and the classifier ask of a message: bounded, whatever its size.
type View struct {
	Header   Header
	Parts    []Outline // the first MaxOutlines parts in their order
	Texts    []Text    // of those parts that people read
	Oddities Oddities
	Size     int64 // bytes of the message

	// Uninspected says that even a walk with Message.Next misses content. More parts than MaxOutlines do not cause that.
	Uninspected bool
}

// Outline describes a part whose content was left behind.
type Outline struct {
	Kind        Kind
	Depth       int
	Type        string
	Charset     string
	Disposition string
	Encoding    string
	Names       []string
	Size        int64 // bytes of its content as they stand in the message, still encoded
}

// detach copies what stands in the part's header, which would stay in memory with it.
func (o *Outline) detach() {
	for _, s := range []*string{&o.Type, &o.Charset, &o.Disposition, &o.Encoding} {
		*s = strings.Clone(*s)
	}
	for i, name := range o.Names {
		o.Names[i] = strings.Clone(name)
	}
}

// Look reads a message and keeps what a View has. An error is one of r; the View then has what
// came before it.
func Look(r io.Reader, how Reading) (View, error) {
	return Open(r, how).Look()
}

// Look reads the rest of the message, of which no part may have been asked for yet.
func (m *Message) Look() (View, error) {
	v := View{Header: m.Header}
	left, unlisted := MaxText, Oddities(0)
	for p := m.Next(); p != nil; p = m.Next() {
		if len(v.Parts) == MaxOutlines {
			unlisted = ManyParts
			continue
		}
		if v.Parts == nil {
			v.Parts = make([]Outline, 0, 4)
		}
		o := Outline{
			Kind: p.Kind, Depth: p.Depth, Type: p.Type, Charset: p.Charset,
			Disposition: p.Disposition, Encoding: p.Encoding, Names: p.Names(),
		}
		if len(v.Parts) > 0 { // the first part's header stays anyhow
			o.detach()
		}
		v.Parts = append(v.Parts, o)
		if left > 0 && (p.IsText() || p.broken) {
			text := p.ReadText(left)
			text.Part = len(v.Parts) - 1
			if p.Kind != Outside || p.alone() {
				left -= len(text.Text) + len(text.Hidden)
				v.Texts = append(v.Texts, text)
			}
		}
		if p.Kind == Leaf || p.Kind == Outside {
			p.skip()
			v.Parts[len(v.Parts)-1].Size = p.content.size - p.offset
		}
	}
	v.Uninspected = m.Oddities().Uninspected()
	m.shared.odd |= unlisted
	v.Oddities, v.Size = m.Oddities(), m.Size()
	return v, m.Err()
}

// alone says that a text outside of all parts is all that there is: the boundary has not come.
// Then people read it.
func (p *Part) alone() bool {
	open := p.m.src.open
	return len(open) > 0 && !open[len(open)-1].seen && p.m.src.atEnd()
}

package mimeparse

import (
	"io"
	"strings"
)

// Limits of a Summary.
const (
	MaxText         = 128 << 10 // total bytes in Texts
	MaxSummaryParts = 1000      // entries in Parts
)

// Summary holds what the filter rules and the classifier need from a message. Its size is bounded regardless of the
// message size.
type Summary struct {
	Header    Header
	Parts     []PartInfo // the first MaxSummaryParts parts, in order
	Texts     []Text     // text of the parts that a mail client displays
	Anomalies Anomalies
	Size      int64 // message size in bytes

	// Uninspected is set if even iterating with Message.Next would miss content. Exceeding MaxSummaryParts does not
	// set it.
	Uninspected bool
}

// PartInfo describes a part without holding its content.
type PartInfo struct {
	Kind        Kind
	Depth       int
	Type        string
	Charset     string
	Disposition string
	Encoding    string
	Names       []string
	Size        int64 // encoded content size in bytes
}

// cloneStrings copies p's strings, so that they do not keep the part's whole header in memory.
func (p *PartInfo) cloneStrings() {
	for _, s := range []*string{&p.Type, &p.Charset, &p.Disposition, &p.Encoding} {
		*s = strings.Clone(*s)
	}
	for i, name := range p.Names {
		p.Names[i] = strings.Clone(name)
	}
}

// Summarize parses a message into a Summary. Any error comes from r, and the Summary then covers the input before
// it.
func Summarize(r io.Reader, mode Mode) (Summary, error) {
	return Open(r, mode).Summarize()
}

// Summarize parses the rest of the message into a Summary. Next must not have been called.
func (m *Message) Summarize() (Summary, error) {
	summary := Summary{Header: m.Header}
	remaining, unlisted := MaxText, Anomalies(0)
	for p := m.Next(); p != nil; p = m.Next() {
		if len(summary.Parts) == MaxSummaryParts {
			unlisted = TooManyParts
			continue
		}
		if summary.Parts == nil {
			summary.Parts = make([]PartInfo, 0, 4)
		}
		info := PartInfo{
			Kind: p.Kind, Depth: p.Depth, Type: p.Type, Charset: p.Charset,
			Disposition: p.Disposition, Encoding: p.Encoding, Names: p.Names(),
		}
		if len(summary.Parts) > 0 { // the first part's header is retained anyway
			info.cloneStrings()
		}
		summary.Parts = append(summary.Parts, info)
		if remaining > 0 && (p.IsText() || p.malformed) {
			text := p.ReadText(remaining)
			text.Part = len(summary.Parts) - 1
			if p.Kind != Outside || p.isOnlyContent() {
				remaining -= len(text.Text) + len(text.Hidden)
				summary.Texts = append(summary.Texts, text)
			}
		}
		if p.Kind == Leaf || p.Kind == Outside {
			p.skip()
			summary.Parts[len(summary.Parts)-1].Size = p.content.size - p.offset
		}
	}
	summary.Uninspected = m.Anomalies().Uninspected()
	m.shared.anomalies |= unlisted
	summary.Anomalies, summary.Size = m.Anomalies(), m.Size()
	return summary, m.Err()
}

// isOnlyContent reports whether a preamble is the entire content because the boundary never appeared. Mail clients
// display it in that case.
func (p *Part) isOnlyContent() bool {
	open := p.m.src.boundaries
	return len(open) > 0 && !open[len(open)-1].seen && p.m.src.atEnd()
}

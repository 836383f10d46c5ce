package mimeparse

import (
	"io"
	"strings"
)

// Limits of a View.
const (
	MaxText         = 128 << 10 // bytes of all texts
	MaxSummaryParts = 1000      // parts that are listed
)

// Summary is what rules and the classifier ask of a message: bounded, whatever its size.
type Summary struct {
	Header    Header
	Parts     []PartInfo // the first MaxSummaryParts parts in their order
	Texts     []Text     // of those parts that people read
	Anomalies Anomalies
	Size      int64 // bytes of the message

	// Uninspected says that even a walk with Message.Next misses content. More parts than MaxSummaryParts do not cause that.
	Uninspected bool
}

// PartInfo describes a part whose content was left behind.
type PartInfo struct {
	Kind        Kind
	Depth       int
	Type        string
	Charset     string
	Disposition string
	Encoding    string
	Names       []string
	Size        int64 // bytes of its content as they stand in the message, still encoded
}

// cloneStrings copies what stands in the part's header, which would stay in memory with it.
func (p *PartInfo) cloneStrings() {
	for _, s := range []*string{&p.Type, &p.Charset, &p.Disposition, &p.Encoding} {
		*s = strings.Clone(*s)
	}
	for i, name := range p.Names {
		p.Names[i] = strings.Clone(name)
	}
}

// Summarize reads a message and keeps what a View has. An error is one of r; the View then has what
// came before it.
func Summarize(r io.Reader, mode Mode) (Summary, error) {
	return Open(r, mode).Summarize()
}

// Summarize reads the rest of the message, of which no part may have been asked for yet.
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
		if len(summary.Parts) > 0 { // the first part's header stays anyhow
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

// isOnlyContent says that a text outside of all parts is all that there is: the boundary has not come.
// Then people read it.
func (p *Part) isOnlyContent() bool {
	open := p.m.src.boundaries
	return len(open) > 0 && !open[len(open)-1].seen && p.m.src.atEnd()
}

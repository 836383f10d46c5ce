package mimeparse

import (
	"math/bits"
	"strings"
)

// Anomalies is a set of irregularities found in a message. Most legitimate mail has none, but some has one or two,
// so an anomaly is only a hint.
type Anomalies uint64

// The anomalies. Where mail clients differ, the comment gives the possible interpretations.
const (
	BadHeaderLine         Anomalies = 1 << iota // a header line is not a field: skipped, or ends the header
	ConflictingTypes                            // several Content-Type fields that differ
	ConflictingEncodings                        // several Content-Transfer-Encoding fields that differ
	ConflictingBoundaries                       // a Content-Type with several boundaries
	LooseBoundary                               // a delimiter line has trailing text: content, or a delimiter
	EncodedMultipart                            // a multipart in base64 or quoted-printable: parsed raw, or decoded
	InnerPadding                                // base64 data after padding: a new sequence, or a continuation

	NoBoundary     // a multipart's boundary is undeclared or never appears
	PartialMessage // message/partial: the rest is in other messages
	LongHeader     // exceeds MaxHeaderBytes or MaxFields; dropped fields may matter
	TooDeep        // more than MaxDepth levels; deeper content is returned unparsed
	TooManyParts   // over MaxParts (the rest is one part) or MaxSummaryParts
	LongBoundary   // a boundary longer than MaxBoundary, which is ignored

	NoCloseDelimiter   // a multipart has no close delimiter
	PartAfterClose     // parts after the close delimiter, which some clients show
	OutsideText        // a preamble or epilogue longer than maxPreambleBytes
	BadBase64          // base64 with invalid characters
	BadQuotedPrintable // quoted-printable with an invalid = escape
	EmbeddedFile       // uuencode in plain text, or base64 outside any part
	UnknownEncoding    // an unknown Content-Transfer-Encoding
	UnknownCharset     // an unknown charset, decoded as UTF-8 or Latin-1
	WrongCharset       // text that is not in its declared charset
	LongText           // Summarize or ReadText truncated the text
)

// Classes of anomalies.
const (
	// ambiguousMask contains the anomalies that Alternate mode interprets differently.
	ambiguousMask = BadHeaderLine | ConflictingTypes | ConflictingEncodings | ConflictingBoundaries | LooseBoundary | EncodedMultipart | InnerPadding | NoBoundary
	// unreadableMask contains the anomalies that may hide content that a mail client would show.
	unreadableMask = NoBoundary | PartialMessage | LongHeader | TooDeep | TooManyParts | LongBoundary
	// uninspectedMask contains the anomalies that leave some content unparsed.
	uninspectedMask = unreadableMask &^ NoBoundary
)

var anomalyNames = [...]string{
	"bad header line", "two content types", "two transfer encodings", "two boundaries", "loose boundary",
	"encoded multipart", "padding inside base64",
	"no boundary", "partial message", "long header", "too deep", "too many parts", "long boundary",
	"no last boundary", "parts after the end", "text outside of parts", "bad base64", "bad quoted-printable", "file in text",
	"unknown transfer encoding", "unknown charset", "wrong charset", "long text",
}

// Has reports whether a contains every anomaly in mask.
func (a Anomalies) Has(mask Anomalies) bool { return a&mask == mask }

// Unreadable reports whether the structure could not be parsed completely. Such a message must never be considered
// clean, even if nothing was found in it.
func (a Anomalies) Unreadable() bool { return a&unreadableMask != 0 }

// Uninspected reports whether some content was not parsed, because a limit was reached or the rest is in other messages.
func (a Anomalies) Uninspected() bool { return a&uninspectedMask != 0 }

// Ambiguous reports whether mail clients may interpret the message in two ways. If so, parse it again in Alternate
// mode.
func (a Anomalies) Ambiguous() bool { return a&ambiguousMask != 0 }

// Names returns the names of the anomalies, in a fixed order.
func (a Anomalies) Names() []string {
	names := make([]string, 0, bits.OnesCount64(uint64(a)))
	for i, name := range anomalyNames {
		if a&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// String returns the names separated by commas.
func (a Anomalies) String() string { return strings.Join(a.Names(), ", ") }

package mimeparse

import (
	"math/bits"
	"strings"
)

// Oddities is a set of what was strange about a message. Most wanted mail has none, and some
// has one or two: an oddity is a hint, not a verdict.
type Oddities uint64

// What can be strange. The comment says what a recipient's program may make of it.
const (
	BadLine          Oddities = 1 << iota // a line of a header is no field: skipped, or the end of the header
	TwoTypes                              // several Content-Type fields that differ
	TwoEncodings                          // several Content-Transfer-Encoding fields that differ
	TwoBoundaries                         // a Content-Type with several boundaries
	LooseBoundary                         // a line begins like a delimiter, and goes on: text, or a delimiter
	EncodedMultipart                      // a multipart in base64 or quoted-printable: read as it is, or decoded
	InnerPadding                          // base64 goes on behind its end: a second piece, or the same one

	NoBoundary   // a multipart without a boundary, or one that never comes
	Elsewhere    // message/partial: the rest is in other messages
	LongHeader   // a header beyond MaxHeader or MaxFields: what is left out may be what counts
	DeepParts    // more than MaxDepth levels: what is below is given as it is
	ManyParts    // more than MaxParts: the rest is given as one; or more than a View has
	LongBoundary // a boundary beyond MaxBoundary, which is not looked for

	NoEnd           // the last boundary of a multipart is missing
	AfterEnd        // parts behind the last boundary: shown by some programs
	OutsideText     // text outside of all parts, and more than a few lines for old programs
	BadBase64       // base64 with characters that do not belong there
	BadQuoted       // quoted-printable with = before what is no number
	FileInText      // uuencode in plain text, or base64 outside of all parts
	UnknownEncoding // a Content-Transfer-Encoding that nobody knows
	UnknownCharset  // a charset that nobody knows: read as Latin-1
	WrongCharset    // text that is not in the charset which it states
	LongText        // more text than View or ReadText keep
)

// Classes of oddities.
const (
	// ambiguous ones have another reading, which Second gives.
	ambiguous = BadLine | TwoTypes | TwoEncodings | TwoBoundaries | LooseBoundary | EncodedMultipart | InnerPadding | NoBoundary
	// unreadable ones may hide something from us that a recipient's program shows.
	unreadable = NoBoundary | Elsewhere | LongHeader | DeepParts | ManyParts | LongBoundary
	// uninspected ones mean that some of the content was not parsed at all.
	uninspected = unreadable &^ NoBoundary
)

var oddityWords = [...]string{
	"bad header line", "two content types", "two transfer encodings", "two boundaries", "loose boundary",
	"encoded multipart", "padding inside base64",
	"no boundary", "partial message", "long header", "too deep", "too many parts", "long boundary",
	"no last boundary", "parts after the end", "text outside of parts", "bad base64", "bad quoted-printable", "file in text",
	"unknown transfer encoding", "unknown charset", "wrong charset", "long text",
}

// Has says whether all of the others are in the set.
func (o Oddities) Has(others Oddities) bool { return o&others == others }

// Unreadable says that the structure could not be read to its end. Such a message is never
// "clean", whatever was found in it.
func (o Oddities) Unreadable() bool { return o&unreadable != 0 }

// Uninspected reports whether some content was not parsed, because a limit was reached or the rest is in other messages.
func (o Oddities) Uninspected() bool { return o&uninspected != 0 }

// Ambiguous says that programs may read the message in two ways. Read it again with Second.
func (o Oddities) Ambiguous() bool { return o&ambiguous != 0 }

// Words names each oddity, in a fixed order.
func (o Oddities) Words() []string {
	words := make([]string, 0, bits.OnesCount64(uint64(o)))
	for i, word := range oddityWords {
		if o&(1<<i) != 0 {
			words = append(words, word)
		}
	}
	return words
}

// String gives the words with commas between them.
func (o Oddities) String() string { return strings.Join(o.Words(), ", ") }

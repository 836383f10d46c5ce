package mimeparse

import (
	"math/bits"
	"strings"
)

// Anomalies is a set of what was strange about a message. Most wanted mail has none, and some
// has one or two: an oddity is a hint, not a verdict.
type Anomalies uint64

// What can be strange. The comment says what a recipient's program may make of it.
const (
	BadHeaderLine         Anomalies = 1 << iota // a line of a header is no field: skipped, or the end of the header
	ConflictingTypes                            // several Content-Type fields that differ
	ConflictingEncodings                        // several Content-Transfer-Encoding fields that differ
	ConflictingBoundaries                       // a Content-Type with several boundaries
	LooseBoundary                               // a line begins like a delimiter, and goes on: text, or a delimiter
	EncodedMultipart                            // a multipart in base64 or quoted-printable: read as it is, or decoded
	InnerPadding                                // base64 goes on behind its end: a second piece, or the same one

	NoBoundary     // a multipart without a boundary, or one that never comes
	PartialMessage // message/partial: the rest is in other messages
	LongHeader     // a header beyond MaxHeaderBytes or MaxFields: what is left out may be what counts
	TooDeep        // more than MaxDepth levels: what is below is given as it is
	TooManyParts   // more than MaxParts: the rest is given as one; or more than a View has
	LongBoundary   // a boundary beyond MaxBoundary, which is not looked for

	NoCloseDelimiter   // the last boundary of a multipart is missing
	PartAfterClose     // parts behind the last boundary: shown by some programs
	OutsideText        // text outside of all parts, and more than a few lines for old programs
	BadBase64          // base64 with characters that do not belong there
	BadQuotedPrintable // quoted-printable with = before what is no number
	EmbeddedFile       // uuencode in plain text, or base64 outside of all parts
	UnknownEncoding    // a Content-Transfer-Encoding that nobody knows
	UnknownCharset     // a charset that nobody knows: read as Latin-1
	WrongCharset       // text that is not in the charset which it states
	LongText           // more text than View or ReadText keep
)

// Classes of oddities.
const (
	// ambiguousMask ones have another reading, which Second gives.
	ambiguousMask = BadHeaderLine | ConflictingTypes | ConflictingEncodings | ConflictingBoundaries | LooseBoundary | EncodedMultipart | InnerPadding | NoBoundary
	// unreadableMask ones may hide something from us that a recipient's program shows.
	unreadableMask = NoBoundary | PartialMessage | LongHeader | TooDeep | TooManyParts | LongBoundary
	// uninspectedMask ones mean that some of the content was not parsed at all.
	uninspectedMask = unreadableMask &^ NoBoundary
)

var anomalyNames = [...]string{
	"bad header line", "two content types", "two transfer encodings", "two boundaries", "loose boundary",
	"encoded multipart", "padding inside base64",
	"no boundary", "partial message", "long header", "too deep", "too many parts", "long boundary",
	"no last boundary", "parts after the end", "text outside of parts", "bad base64", "bad quoted-printable", "file in text",
	"unknown transfer encoding", "unknown charset", "wrong charset", "long text",
}

// Has says whether all of the others are in the set.
func (a Anomalies) Has(mask Anomalies) bool { return a&mask == mask }

// Unreadable says that the structure could not be read to its end. Such a message is never
// "clean", whatever was found in it.
func (a Anomalies) Unreadable() bool { return a&unreadableMask != 0 }

// Uninspected reports whether some content was not parsed, because a limit was reached or the rest is in other messages.
func (a Anomalies) Uninspected() bool { return a&uninspectedMask != 0 }

// Ambiguous says that programs may read the message in two ways. Read it again with Second.
func (a Anomalies) Ambiguous() bool { return a&ambiguousMask != 0 }

// Names names each oddity, in a fixed order.
func (a Anomalies) Names() []string {
	names := make([]string, 0, bits.OnesCount64(uint64(a)))
	for i, name := range anomalyNames {
		if a&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// String gives the words with commas between them.
func (a Anomalies) String() string { return strings.Join(a.Names(), ", ") }

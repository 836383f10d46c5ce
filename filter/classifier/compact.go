package classifier

import (
	"bytes"
	"encoding/binary"
	"slices"

	"bsmtpd/mail/mimeparse"
)

// CompactFingerprint is a Fingerprint in a form that is small enough to store for every message. It holds 32 bits of each
// hash, and 0 in place of a missing one. Two of them are compared directly, whereas a Fingerprint is compared with counts.
type CompactFingerprint struct {
	Subject uint32
	Links   uint32 // the linked domains or, if there are none, the author
	Payload uint32 // see hashPayload
	Opening [openingSamples]uint32
	Text    [textSamples]uint32
}

// CompactFingerprintBytes is the length of an encoded CompactFingerprint.
const CompactFingerprintBytes = 4 * (3 + openingSamples + textSamples)

// compactOpeningPhrases is the length of the opening. It is short, so that it ends before the footer of a brief message.
const compactOpeningPhrases = 10

// What near duplicates have in common.
const (
	minCommonOpening = 2 // samples
	commonTextShare  = 3 // one in this many samples
)

// NewCompactFingerprint returns the fingerprint of a message.
func NewCompactFingerprint(msg *mimeparse.Summary) CompactFingerprint {
	e := extractor{model: Base(), wantPhrases: true}
	e.extract(msg)
	return e.compactFingerprint(msg)
}

// ClassifyWithFingerprint is like Classify for a message that is not a report. It also returns the message's fingerprint,
// without reading the text again.
func (c *Classifier) ClassifyWithFingerprint(msg *mimeparse.Summary, store TokenStore) (Result, CompactFingerprint) {
	c.e.reset(Base())
	c.e.wantPhrases = true
	result := c.e.classify(msg, "", store)
	return result, c.e.compactFingerprint(msg)
}

// compactFingerprint returns the fingerprint of the message that e has extracted.
func (e *extractor) compactFingerprint(msg *mimeparse.Summary) CompactFingerprint {
	f := CompactFingerprint{
		Subject: uint32(e.tokens.subject),
		Links:   uint32(e.hashLinks(msg)),
		Payload: uint32(hashPayload(msg, &e.author)),
	}
	for i, h := range e.tokens.phrases.openingSample(compactOpeningPhrases) {
		f.Opening[i] = uint32(h)
	}
	for i, h := range e.tokens.phrases.textSample() {
		f.Text[i] = uint32(h)
	}
	return f
}

// IsEmpty reports whether the message has too few words to resemble any other.
func (f *CompactFingerprint) IsEmpty() bool {
	return f.Subject == 0 && f.Opening[minCommonOpening-1] == 0
}

// IndexKeys returns hashes of which every near duplicate has at least one.
func (f *CompactFingerprint) IndexKeys() []uint32 {
	keys := append([]uint32{f.Subject}, f.Opening[:]...)
	return slices.DeleteFunc(keys, func(h uint32) bool { return h == 0 })
}

// IsNearDuplicate reports whether two messages open alike and share much of their text. The text alone is not enough,
// because unrelated messages may share a long footer. Short texts are often alike by chance, so their links must be
// equal too, but their subject can stand for the opening.
func (f *CompactFingerprint) IsNearDuplicate(other *CompactFingerprint) bool {
	opensAlike := countCommon(f.Opening[:], other.Opening[:]) >= minCommonOpening
	samples, otherSamples := countSamples(f.Text[:]), countSamples(other.Text[:])
	if isShort := min(samples, otherSamples) < textSamples; isShort {
		if f.Links != other.Links {
			return false
		}
		sameSubject := f.Subject != 0 && f.Subject == other.Subject
		opensAlike = opensAlike || sameSubject
	}
	return opensAlike && commonTextShare*countCommon(f.Text[:], other.Text[:]) >= max(samples, otherSamples)
}

// ContainsText reports whether a list of encoded fingerprints has the text of another, apart from details such as the
// recipient's name.
func ContainsText(list [][]byte, fingerprint []byte) bool {
	text, _ := ParseCompactFingerprint(fingerprint)
	return slices.ContainsFunc(list, func(encoded []byte) bool {
		listed, _ := ParseCompactFingerprint(encoded)
		sameLinks := listed.Links == text.Links // phishing copies a real text, but needs other links
		isSimilar := sameLinks && listed.IsNearDuplicate(&text)
		return isSimilar || bytes.Equal(encoded, fingerprint)
	})
}

// countSamples returns the number of hashes before the first missing one.
func countSamples(hashes []uint32) int {
	if i := slices.Index(hashes, 0); i >= 0 {
		return i
	}
	return len(hashes)
}

func countCommon(a, b []uint32) (n int) {
	for _, h := range a[:countSamples(a)] {
		if slices.Contains(b, h) {
			n++
		}
	}
	return n
}

// Encode returns the stored form of f, which must not change.
func (f *CompactFingerprint) Encode() []byte {
	b := make([]byte, 0, CompactFingerprintBytes)
	for _, hashes := range [][]uint32{{f.Subject, f.Links, f.Payload}, f.Opening[:], f.Text[:]} {
		for _, h := range hashes {
			b = binary.BigEndian.AppendUint32(b, h)
		}
	}
	return b
}

// ParseCompactFingerprint reverses Encode. ok is false if b has the wrong length or the fingerprint is empty.
func ParseCompactFingerprint(b []byte) (f CompactFingerprint, ok bool) {
	if len(b) != CompactFingerprintBytes {
		return f, false
	}
	var hashes [CompactFingerprintBytes / 4]uint32
	for i := range hashes {
		hashes[i] = binary.BigEndian.Uint32(b[4*i:])
	}
	f = CompactFingerprint{Subject: hashes[0], Links: hashes[1], Payload: hashes[2]}
	copy(f.Opening[:], hashes[3:])
	copy(f.Text[:], hashes[3+openingSamples:])
	return f, !f.IsEmpty()
}

package history

import (
	"bytes"
	"strings"

	"bsmtpd/mail"
)

// FromVersion is the protocol version that introduced Headers.From.
const FromVersion = 25

// MaxFromBytes limits Headers.From. It holds the longest address of RFC 5321, section 4.5.3.1.3, and fits the one byte
// that encodes its length.
const MaxFromBytes = 255

// fromSeparator separates the addresses in Headers.From. No address contains it.
const fromSeparator = "\n"

// joinFrom returns the value of Headers.From for a list of addresses. It omits an address that does not fit, because
// a truncated address would be a different one.
func joinFrom(addresses []mail.Address) (joined string) {
	for _, a := range addresses {
		longer := string(a)
		if joined != "" {
			longer = joined + fromSeparator + longer
		}
		if len(longer) <= MaxFromBytes {
			joined = longer
		}
	}
	return joined
}

// FromAddresses returns the recorded addresses of the From header.
func (h Headers) FromAddresses() []string {
	if h.From == "" {
		return nil
	}
	return strings.Split(h.From, fromSeparator)
}

// appendFrom appends Headers.From to an encoded attempt or to its head in a summary. The length follows the text, so
// that a search finds it from the end of either, without decoding the fields in between.
func appendFrom[T string | []byte](b []byte, from T) []byte {
	return append(append(b, from...), byte(len(from)))
}

// attemptFrom returns Headers.From of an encoded attempt or its head. It is empty if there is none or it is damaged.
func attemptFrom(v []byte) []byte {
	if len(v) < 2 || v[1]&flagFrom == 0 {
		return nil
	}
	end := len(v) - 1
	if v[1]&flagMoved != 0 {
		end -= movedTimeBytes
	}
	if end < 0 || int(v[end]) > end {
		return nil
	}
	return v[end-int(v[end]) : end]
}

// FromMatching says whether the sender patterns of a Query also match the From header. The zero value matches only the
// envelope sender. Anything that changes mail or draws conclusions about a sender must use it, because From can be forged.
type FromMatching struct {
	Addresses bool       // a pattern that is a complete address matches
	Patterns  bool       // so does any other pattern, except that for the null sender
	Login     mail.Login // if set, only the attempts of this login are matched by From
}

// accepts reports whether p is compared with From.
func (m *FromMatching) accepts(p *Pattern) bool {
	if p.ExactAddress() != "" {
		return m.Addresses
	}
	return m.Patterns && !p.null
}

// headerFrom returns Headers.From of an encoded attempt, or nil if the query does not match its login by From.
func (s *search) headerFrom(k *parsedKey, v []byte) []byte {
	if only := s.q.HeaderFrom.Login; only != "" && only != k.login() {
		return nil
	}
	return attemptFrom(v)
}

// matchSender reports whether p matches the envelope sender or, if the query permits that, an address in the encoded
// Headers.From.
func (s *search) matchSender(p *Pattern, sender, from []byte) bool {
	if s.matchAddress(p, sender) {
		return true
	}
	if len(from) == 0 || !s.q.HeaderFrom.accepts(p) {
		return false
	}
	for address := range bytes.SplitSeq(from, []byte(fromSeparator)) {
		if s.matchAddress(p, address) {
			return true
		}
	}
	return false
}

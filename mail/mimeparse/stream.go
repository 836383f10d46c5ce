package mimeparse

// transfer is how content is packed for its way (RFC 2045 section 6).
type transfer int

const (
	asItIs transfer = iota
	inBase64
	inQuoted
	inUnix // uuencode: a file in a text, with a name
)

// transferOf knows the words of Content-Transfer-Encoding. Content in one that nobody knows is
// given as it is.
func transferOf(word string) (transfer, Oddities) {
	switch word {
	case "", "7bit", "8bit", "binary":
		return asItIs, 0
	case "base64":
		return inBase64, 0
	case "quoted-printable":
		return inQuoted, 0
	case "uuencode", "x-uuencode", "x-uue", "uue":
		return inUnix, 0
	}
	return asItIs, UnknownEncoding
}

// stream is the decoded content of one body. Several parts may read it, one after the other:
// a text, the file in it, and the text behind.
type stream struct {
	m      *Message
	how    transfer
	base64 base64Decoder
	quoted quotedDecoder
	size   int64 // of what was read, still encoded
	end    bool

	rest []byte // was given back
	wait bool   // rest is too short to say what it is: give it together with what follows
	bol  bool   // what comes next is the beginning of a line
}

// next returns the next decoded bytes, and nil at the end. They are valid until the next call.
func (s *stream) next() []byte {
	rest := s.rest
	if len(rest) > 0 && !s.wait {
		s.rest = nil
		return rest
	}
	for !s.end {
		raw := s.m.src.piece()
		s.size += int64(len(raw))
		s.end = raw == nil
		if out := s.decode(raw); len(out) > 0 {
			if s.wait {
				out = append(rest, out...)
				s.rest, s.wait = nil, false
			}
			return out
		}
	}
	s.rest, s.wait = nil, false
	if len(rest) == 0 {
		return nil
	}
	return rest
}

// decode returns the content of the next raw bytes, which are nil at the end.
func (s *stream) decode(raw []byte) []byte {
	switch s.how {
	case inBase64:
		raw = s.base64.decode(raw)
		s.m.shared.odd |= s.base64.odd
	case inQuoted:
		if raw == nil {
			raw = s.quoted.finish()
		} else {
			raw = s.quoted.decode(raw)
		}
		s.m.shared.odd |= s.quoted.odd
	}
	return raw
}

// giveBack returns bytes that next has just given, to be given again.
func (s *stream) giveBack(data []byte) { s.rest = data }

// hold gives back the beginning of a line that is too short to say what it is.
func (s *stream) hold(data []byte) {
	s.rest, s.wait = append([]byte(nil), data...), true
}

// skip reads to the end without looking.
func (s *stream) skip() {
	for !s.end {
		raw := s.m.src.piece()
		s.size += int64(len(raw))
		s.end = raw == nil
	}
	s.rest, s.wait = nil, false
}

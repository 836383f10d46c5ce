package mimeparse

// transferEncoding is how content is packed for its way (RFC 2045 section 6).
type transferEncoding int

const (
	encodingIdentity transferEncoding = iota
	encodingBase64
	encodingQP
	encodingUU // uuencode: a file in a text, with a name
)

// parseTransferEncoding knows the words of Content-Transfer-Encoding. Content in one that nobody knows is
// given as it is.
func parseTransferEncoding(name string) (transferEncoding, Anomalies) {
	switch name {
	case "", "7bit", "8bit", "binary":
		return encodingIdentity, 0
	case "base64":
		return encodingBase64, 0
	case "quoted-printable":
		return encodingQP, 0
	case "uuencode", "x-uuencode", "x-uue", "uue":
		return encodingUU, 0
	}
	return encodingIdentity, UnknownEncoding
}

// stream is the decoded content of one body. Several parts may read it, one after the other:
// a text, the file in it, and the text behind.
type stream struct {
	m        *Message
	encoding transferEncoding
	base64   base64Decoder
	qp       qpDecoder
	size     int64 // of what was read, still encoded
	eof      bool

	rest     []byte // was given back
	needMore bool   // rest is too short to say what it is: give it together with what follows
	bol      bool   // what comes next is the beginning of a line
}

// next returns the next decoded bytes, and nil at the end. They are valid until the next call.
func (s *stream) next() []byte {
	rest := s.rest
	if len(rest) > 0 && !s.needMore {
		s.rest = nil
		return rest
	}
	for !s.eof {
		raw := s.m.src.readChunk()
		s.size += int64(len(raw))
		s.eof = raw == nil
		if out := s.decode(raw); len(out) > 0 {
			if s.needMore {
				out = append(rest, out...)
				s.rest, s.needMore = nil, false
			}
			return out
		}
	}
	s.rest, s.needMore = nil, false
	if len(rest) == 0 {
		return nil
	}
	return rest
}

// decode returns the content of the next raw bytes, which are nil at the end.
func (s *stream) decode(raw []byte) []byte {
	switch s.encoding {
	case encodingBase64:
		raw = s.base64.decode(raw)
		s.m.shared.anomalies |= s.base64.anomalies
	case encodingQP:
		if raw == nil {
			raw = s.qp.finish()
		} else {
			raw = s.qp.decode(raw)
		}
		s.m.shared.anomalies |= s.qp.anomalies
	}
	return raw
}

// unread returns bytes that next has just given, to be given again.
func (s *stream) unread(data []byte) { s.rest = data }

// unreadPartial gives back the beginning of a line that is too short to say what it is.
func (s *stream) unreadPartial(data []byte) {
	s.rest, s.needMore = append([]byte(nil), data...), true
}

// skip reads to the end without looking.
func (s *stream) skip() {
	for !s.eof {
		raw := s.m.src.readChunk()
		s.size += int64(len(raw))
		s.eof = raw == nil
	}
	s.rest, s.needMore = nil, false
}

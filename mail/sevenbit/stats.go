package sevenbit

import "unicode/utf8"

// partStats holds the header information and content statistics of one part.
type partStats struct {
	entity
	octets      int64
	nonASCII    int64 // octets above 127
	qpEscapes   int64 // ASCII octets that quoted-printable must escape
	validUTF8   bool  // the octets above 127 are UTF-8
	hasLongLine bool  // a line is longer than maxLine
}

// maxQPOverhead is the number of octets by which quoted-printable may exceed base64 and still be preferred, because
// it keeps the source readable.
const maxQPOverhead = 1 << 10

func (s *partStats) addLine(line []byte) {
	s.octets += int64(len(line)) + 2
	s.hasLongLine = s.hasLongLine || len(line) > maxLine
	before := s.nonASCII
	for _, b := range line {
		switch {
		case b >= 0x80:
			s.nonASCII++
		case b == '=' || b < ' ' && b != '\t':
			s.qpEscapes++
		}
	}
	if s.nonASCII > before && s.validUTF8 {
		s.validUTF8 = utf8.Valid(line)
	}
}

// chooseAction returns the action for the part. topLevel is true if the part is the message itself.
func (s *partStats) chooseAction(topLevel bool) action {
	if s.signed && !s.hasLongLine { // conversion would break the signature, and nearly all servers accept 8-bit data
		return unchanged
	}
	labelAction := unchanged
	if s.encoding == "8bit" || s.encoding == "binary" {
		labelAction = relabel
	}
	if s.nonASCII == 0 && !s.hasLongLine || s.kind != kindLeaf {
		return labelAction
	}
	switch s.encoding {
	case "", "7bit", "8bit", "binary":
	case "quoted-printable":
		return repairQP
	case "base64":
		return repairBase64
	default: // unknown encoding
		return unchanged
	}
	act := encodeQP
	escapes := s.nonASCII + s.qpEscapes
	if qpSize, base64Size := s.octets+2*escapes, s.octets*4/3; qpSize > base64Size+maxQPOverhead {
		act = encodeBase64
	}
	if s.mediaType == "" && s.validUTF8 && s.nonASCII > 0 {
		act |= addCharset
	}
	if topLevel && !s.hasMIMEVersion {
		act |= addMIMEVersion
	}
	return act
}

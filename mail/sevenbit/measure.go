package sevenbit

import "unicode/utf8"

// measure is what is known of one part once the message was read through.
type measure struct {
	entity
	octets int64
	eight  int64 // octets above 127
	equals int64 // what quoted-printable has to quote besides
	utf8   bool  // the octets above 127 are UTF-8
	long   bool  // a line is longer than maxLine
}

// readable is how many octets a text may be longer for a person who looks at its source.
const readable = 1 << 10

func (m *measure) count(line []byte) {
	m.octets += int64(len(line)) + 2
	m.long = m.long || len(line) > maxLine
	before := m.eight
	for _, b := range line {
		switch {
		case b >= 0x80:
			m.eight++
		case b == '=' || b < ' ' && b != '\t':
			m.equals++
		}
	}
	if m.eight > before && m.utf8 {
		m.utf8 = utf8.Valid(line)
	}
}

// treatment decides for a part; top: it is the message itself.
func (m *measure) treatment(top bool) treatment {
	if m.signed && !m.long { // another form would break the signature, and nearly every server takes this one
		return asItIs
	}
	label := asItIs
	if m.encoding == "8bit" || m.encoding == "binary" {
		label = relabel
	}
	if m.eight == 0 && !m.long || m.kind != leaf {
		return label
	}
	switch m.encoding {
	case "", "7bit", "8bit", "binary":
	case "quoted-printable":
		return escaped
	case "base64":
		return cleaned
	default: // nobody knows what it means
		return asItIs
	}
	t := quoted
	quotes := m.eight + m.equals
	if asQuoted, asBase64 := m.octets+2*quotes, m.octets*4/3; asQuoted > asBase64+readable {
		t = based
	}
	if m.mediaType == "" && m.utf8 && m.eight > 0 {
		t |= named
	}
	if top && !m.mime {
		t |= unnamed
	}
	return t
}

func isASCII(b []byte) bool {
	for _, c := range b {
		if c >= 0x80 {
			return false
		}
	}
	return true
}

package mimeparse

import (
	"bufio"
	"bytes"
	"io"

	"bsmtpd/mail"
)

const (
	maxIdentityBytes    = 4 << 10 // how much of a Message-ID or Subject field is retained before it is decoded
	identityBufferBytes = 1 << 10 // holds a line of the usual limit; longer lines are read in pieces
)

// ReadIdentity returns the first Message-ID of a message and, if withSubject is set, its first Subject with encoded
// words (RFC 2047) decoded. Both are normalized, and empty if absent. Unlike Open it does not parse the other fields,
// and stops as soon as it has its result, so it is cheap enough for every incoming message.
func ReadIdentity(message io.Reader, withSubject bool) (messageID, subject string) {
	r := bufio.NewReaderSize(message, identityBufferBytes)
	needID, needSubject := true, withSubject
	for needID || needSubject {
		line, err := r.ReadSlice('\n')
		if len(trimEOL(line)) == 0 {
			break
		}
		switch name := line[:nameEnd(line)]; {
		case needID && bytes.EqualFold(name, []byte("Message-ID")):
			messageID, needID = mail.NormalizeMessageID(readUnfolded(r, line, err)), false
		case needSubject && bytes.EqualFold(name, []byte("Subject")):
			subject, needSubject = mail.NormalizeSubject(DecodeWords(readUnfolded(r, line, err))), false
		default:
			for err == bufio.ErrBufferFull {
				_, err = r.ReadSlice('\n')
			}
		}
	}
	return messageID, subject
}

// readUnfolded reads the rest of a field from r and returns the start of its value. line and err are the results of the
// ReadSlice call that returned the start of the field.
func readUnfolded(r *bufio.Reader, line []byte, err error) string {
	value := make([]byte, 0, 128)
	for _, line, _ = bytes.Cut(line, []byte{':'}); ; line, err = r.ReadSlice('\n') {
		line = trimEOL(line)
		value = append(value, line[:min(len(line), maxIdentityBytes-len(value))]...)
		if err == bufio.ErrBufferFull {
			continue
		}
		if next, _ := r.Peek(1); len(next) == 0 || next[0] != ' ' && next[0] != '\t' {
			return string(value)
		}
	}
}

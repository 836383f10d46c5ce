package mimeparse

import (
	"bufio"
	"bytes"
	"io"
	"slices"
	"strings"

	"bsmtpd/mail"
)

const (
	maxIdentityBytes    = 4 << 10 // how much of a Message-ID, Subject or From field is retained before it is decoded
	maxFromAddresses    = 10      // returned by ReadIdentityAndFrom
	maxFromFields       = 10      // further From fields are ignored
	identityBufferBytes = 1 << 10 // holds a line of the usual limit; longer lines are read in pieces
)

// ReadIdentity returns the first Message-ID of a message and, if withSubject is set, its first Subject with encoded
// words (RFC 2047) decoded. Both are normalized, and empty if absent. Unlike Open it does not parse the other fields,
// and stops as soon as it has its result, so it is cheap enough for every incoming message.
func ReadIdentity(message io.Reader, withSubject bool) (messageID, subject string) {
	messageID, subject, _ = readIdentity(message, withSubject, 0)
	return messageID, subject
}

// ReadIdentityAndFrom is like ReadIdentity, but if withContent is set, it returns the subject and also the distinct valid
// addresses in the From fields, with their domains as A-labels. It then reads the whole header, because mail clients
// differ in which of several From fields they show.
func ReadIdentityAndFrom(message io.Reader, withContent bool) (messageID, subject string, from []mail.Address) {
	if !withContent {
		return readIdentity(message, false, 0)
	}
	return readIdentity(message, true, maxFromFields)
}

// readIdentity reads the Message-ID, the Subject if needSubject is set, and up to fromFields From fields.
func readIdentity(message io.Reader, needSubject bool, fromFields int) (messageID, subject string, from []mail.Address) {
	r := bufio.NewReaderSize(message, identityBufferBytes)
	needID := true
	for needID || needSubject || fromFields > 0 {
		line, err := r.ReadSlice('\n')
		if len(trimEOL(line)) == 0 {
			break
		}
		switch name := line[:nameEnd(line)]; {
		case needID && bytes.EqualFold(name, []byte("Message-ID")):
			messageID, needID = mail.NormalizeMessageID(readUnfolded(r, line, err)), false
		case needSubject && bytes.EqualFold(name, []byte("Subject")):
			subject, needSubject = mail.NormalizeSubject(DecodeWords(readUnfolded(r, line, err))), false
		case fromFields > 0 && bytes.EqualFold(name, []byte("From")):
			from = appendFromAddresses(from, readUnfolded(r, line, err))
			fromFields--
		default:
			for err == bufio.ErrBufferFull {
				_, err = r.ReadSlice('\n')
			}
		}
	}
	return messageID, subject, from
}

// appendFromAddresses appends the valid addresses in the value of a From field that are not yet in list.
func appendFromAddresses(list []mail.Address, value string) []mail.Address {
	found := appendAddresses(nil, strings.Trim(value, " \t"))
	if len(value) == maxIdentityBytes && len(found) > 0 { // the last address may have been cut off
		found = found[:len(found)-1]
	}
	for _, a := range found {
		if len(list) == maxFromAddresses {
			break
		}
		address, err := a.Parse()
		if err == nil && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	return list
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

package bounce

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"
	"unicode/utf8"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// OriginalError says that the original could not be read, which is no fault of
// the owed row: compose again without it.
type OriginalError struct{ Err error }

func (e *OriginalError) Error() string { return "read original message: " + e.Err.Error() }

// Unwrap gives the cause.
func (e *OriginalError) Unwrap() error { return e.Err }

// attachedOriginal is the part that gives the original back.
type attachedOriginal struct {
	part      mailgen.Part
	kind      string // "full", "headers", or empty: nothing is given back
	messageID string // the message's Message-ID; empty: it has none that can be repeated
}

// messageIDRE finds the identifier in a header.
var messageIDRE = regexp.MustCompile(`(?im)^message-id[ \t]*:[ \t]*(?:\r?\n[ \t]+)?(<[!-;=?-~]{1,250}>)`)

// withID adds the identifier of the original, whose header is at the beginning of text.
func (a attachedOriginal) withID(data []byte) attachedOriginal {
	head, _, _ := bytes.Cut(data, []byte(crlf+crlf))
	if m := messageIDRE.FindSubmatch(head); m != nil {
		a.messageID = string(m[1])
	}
	return a
}

// attachOriginal makes the third part by RET (RFC 3461 section 6.2): the whole
// message only where a failure is reported, the sender asked for it, and it is
// not too large. For a full account it is always the headers: the sender would
// get back many large messages that nobody wants twice.
func attachOriginal(dsn *spool.PendingDSN, original io.Reader, maxReturn int64) (attachedOriginal, error) {
	if original == nil {
		return attachedOriginal{}, nil
	}
	full := dsn.Return == mail.ReturnFull && dsn.Size <= maxReturn && worstAction(dsn) == spool.NotifyFailed
	for _, r := range dsn.To {
		full = full && r.Cause != spool.FailQuota
	}
	if !full {
		head, err := readHeaders(original)
		return headersPart(head, dsn.UTF8).withID(head), err
	}
	data, err := io.ReadAll(io.LimitReader(original, maxReturn+1))
	if err != nil {
		return attachedOriginal{}, &OriginalError{err}
	}
	// A message with broken lines would need an encoding, and message/rfc822
	// allows none (RFC 2046 section 5.2.1).
	if int64(len(data)) > maxReturn || !mailgen.HasValidLines(data) {
		head, err := readHeaders(bytes.NewReader(data))
		return headersPart(head, dsn.UTF8).withID(head), err
	}
	mediaType, encoding := "message/rfc822", "7bit"
	if !mailgen.IsASCII(data) {
		encoding = "8bit"
		if head, err := readHeaders(bytes.NewReader(data)); err == nil && hasUTF8Headers(head, dsn.UTF8) {
			mediaType = "message/global" // RFC 6532 section 3.7
		}
	}
	return attachedOriginal{part: mailgen.Part{Header: contentHeaders(mediaType, encoding), Content: data}, kind: "full"}.withID(data), nil
}

func contentHeaders(mediaType, encoding string) string {
	return "Content-Type: " + mediaType + crlf + "Content-Transfer-Encoding: " + encoding + crlf
}

func hasUTF8Headers(head []byte, utf8Mail bool) bool {
	return utf8Mail && !mailgen.IsASCII(head) && utf8.Valid(head)
}

func headersPart(head []byte, utf8Mail bool) attachedOriginal {
	if len(head) == 0 {
		return attachedOriginal{}
	}
	if hasUTF8Headers(head, utf8Mail) && mailgen.HasValidLines(head) {
		return attachedOriginal{part: mailgen.Part{Header: contentHeaders("message/global-headers", "8bit"), Content: head}, kind: "headers"} // RFC 6533 section 5
	}
	content, encoding := mailgen.EncodeText(head)
	return attachedOriginal{part: mailgen.Part{Header: contentHeaders("text/rfc822-headers", encoding), Content: content}, kind: "headers"}
}

// readHeaders reads up to the empty line, which it leaves out, and not more
// than maxHeaderBytes.
func readHeaders(r io.Reader) ([]byte, error) {
	br := bufio.NewReader(io.LimitReader(r, maxHeaderBytes))
	var head []byte
	for {
		line, err := br.ReadBytes('\n')
		if len(bytes.TrimRight(line, crlf)) == 0 && err == nil {
			return head, nil
		}
		switch {
		case errors.Is(err, io.EOF):
			// Cut off in the middle of a line by the limit, or a message
			// without an end: half a header says nothing.
			if len(head) == 0 && len(line) > 0 {
				head = append(line, crlf...)
			}
			return head, nil
		case err != nil:
			return nil, &OriginalError{err}
		}
		head = append(head, line...)
	}
}

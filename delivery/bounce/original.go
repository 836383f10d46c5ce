package bounce

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// errOriginal means that the original message could not be read. The DSN itself is valid, and should be composed
// again without the original.
var errOriginal = errors.New("read original message")

// attachedOriginal is the part of a DSN that returns the original message or its headers.
type attachedOriginal struct {
	part      mailgen.Part
	kind      string // "full", "headers", or "" if nothing is attached
	messageID string // the original's Message-ID; empty if it is missing or unsafe to copy
}

// messageIDRE extracts a well-formed Message-ID from a message header.
var messageIDRE = regexp.MustCompile(`(?im)^message-id[ \t]*:[ \t]*(?:\r?\n[ \t]+)?(<[!-;=?-~]{1,250}>)`)

// messageID returns the Message-ID from the header at the start of data, or "".
func messageID(data []byte) string {
	head, _, _ := bytes.Cut(data, []byte(crlf+crlf))
	if m := messageIDRE.FindSubmatch(head); m != nil {
		return string(m[1])
	}
	return ""
}

// attachOriginal builds the third part of a DSN according to RET (RFC 3461 section 6.2). The full message is
// attached only for a failure, if the sender requested it and it does not exceed maxReturn. Over-quota bounces
// always have only the headers, because they would otherwise return many large messages.
func attachOriginal(dsn *spool.PendingDSN, original io.Reader, maxReturn int64) (attachedOriginal, error) {
	if original == nil {
		return attachedOriginal{}, nil
	}
	full := dsn.Return == mail.ReturnFull && dsn.Size <= maxReturn && worstAction(dsn) == spool.NotifyFailed
	for _, r := range dsn.To {
		full = full && r.Cause != spool.FailQuota
	}
	if !full {
		return attachHeaders(original, dsn.UTF8)
	}
	data, err := io.ReadAll(io.LimitReader(original, maxReturn+1))
	if err != nil {
		return attachedOriginal{}, fmt.Errorf("%w: %w", errOriginal, err)
	}
	// A message with invalid lines would need a transfer encoding, which message/rfc822 does not allow (RFC 2046
	// section 5.2.1).
	if int64(len(data)) > maxReturn || !mailgen.HasValidLines(data) {
		return attachHeaders(bytes.NewReader(data), dsn.UTF8)
	}
	mediaType := "message/rfc822"
	if head, err := readHeaders(bytes.NewReader(data)); err == nil && hasUTF8Headers(head, dsn.UTF8) {
		mediaType = "message/global" // RFC 6532 section 3.7
	}
	return attachedOriginal{mailgen.NewPart(mediaType, data), "full", messageID(data)}, nil
}

func hasUTF8Headers(head []byte, utf8Mail bool) bool {
	return utf8Mail && !mail.IsASCII(head) && utf8.Valid(head)
}

// attachHeaders builds the part that returns only the headers of the original.
func attachHeaders(original io.Reader, utf8Mail bool) (attachedOriginal, error) {
	head, err := readHeaders(original)
	if len(head) == 0 {
		return attachedOriginal{}, err
	}
	part := mailgen.NewPart("message/global-headers", head) // RFC 6533 section 5
	if !hasUTF8Headers(head, utf8Mail) || !mailgen.HasValidLines(head) {
		part = mailgen.SevenBitPart("text/rfc822-headers", head)
	}
	return attachedOriginal{part, "headers", messageID(head)}, nil
}

// readHeaders reads at most maxHeaderBytes of a message's header, excluding the empty line that ends it.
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
			// The size limit or the end of the message cut off this line. Drop it unless it is the only line.
			if len(head) == 0 && len(line) > 0 {
				head = append(line, crlf...)
			}
			return head, nil
		case err != nil:
			return nil, fmt.Errorf("%w: %w", errOriginal, err)
		}
		head = append(head, line...)
	}
}

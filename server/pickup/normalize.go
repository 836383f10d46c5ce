package pickup

import (
	"bytes"
	"fmt"
	netmail "net/mail"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// receivedHeader returns a Received header (RFC 5321 section 4.4) that names the submitting user.
func receivedHeader(hostname string, owner *host.OwnedFile, now time.Time) spool.Received {
	user := ""
	if owner.User != "" {
		user = " (" + owner.User + ")"
	}
	clauses := fmt.Sprintf("Received: by %s (bsmtpd, from userid %d%s)", hostname, owner.UID, user)
	return spool.Received{Header: clauses + ";\r\n\t" + now.Format(time.RFC1123Z) + "\r\n", IDOffset: len(clauses)}
}

// missingHeaders returns From, Date and Message-ID headers for a message that lacks them (RFC 5322 section 3.6).
// name is the sender's display name.
func (s *submission) missingHeaders(name string, body []byte) string {
	var headers strings.Builder
	h := mimeparse.Open(bytes.NewReader(body), mimeparse.Primary).Header
	if strings.TrimSpace(h.Get("From")) == "" {
		from := string(s.env.From)
		if from == "" {
			from = "MAILER-DAEMON@" + s.deps.Hostname
		}
		fmt.Fprintf(&headers, "From: %s\r\n", (&netmail.Address{Name: name, Address: from}).String())
	}
	if strings.TrimSpace(h.Get("Date")) == "" {
		fmt.Fprintf(&headers, "Date: %s\r\n", time.Now().Format(time.RFC1123Z))
	}
	if strings.TrimSpace(h.Get("Message-ID")) == "" {
		fmt.Fprintf(&headers, "Message-ID: <%s@%s>\r\n", strings.TrimSuffix(s.name, maildrop.Suffix), s.deps.Hostname)
	}
	return headers.String()
}

// normalizeMessage converts all line endings to CRLF, and removes NUL bytes and the header fields for which
// shouldDrop returns true. Other line endings could make the next server split the data into two messages. eightBit
// reports whether there are bytes above 127.
func normalizeMessage(data []byte, shouldDrop func(field []byte) bool) (out []byte, eightBit bool) {
	out = make([]byte, 0, len(data)+len(data)/32+2)
	field, inHeader := 0, true // field is the offset of the current header field in out
	for len(data) > 0 {
		line, rest := data, []byte(nil)
		if i := bytes.IndexAny(data, "\r\n"); i >= 0 {
			end := 1
			if bytes.HasPrefix(data[i:], []byte("\r\n")) {
				end = 2
			}
			line, rest = data[:i], data[i+end:]
		}
		data = rest
		if inHeader && (len(line) == 0 || line[0] != ' ' && line[0] != '\t') {
			if len(out) > field && shouldDrop(out[field:]) {
				out = out[:field]
			}
			field, inHeader = len(out), len(line) > 0
		}
		for _, c := range line {
			eightBit = eightBit || c > 127
			if c != 0 {
				out = append(out, c)
			}
		}
		out = append(out, '\r', '\n')
	}
	if inHeader && len(out) > field && shouldDrop(out[field:]) {
		out = out[:field]
	}
	return out, eightBit
}

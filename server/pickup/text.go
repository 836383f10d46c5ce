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
)

// received is the trace field of a message (RFC 5321 section 4.4), which says who has written it.
func received(hostname, name string, from *host.OwnedFile, now time.Time) string {
	user := ""
	if from.User != "" {
		user = " (" + from.User + ")"
	}
	return fmt.Sprintf("Received: by %s (bsmtpd, from userid %d%s)\r\n\tid %s; %s\r\n", hostname, from.UID, user, name, now.Format(time.RFC1123Z))
}

// missing are the fields that a message must have and has not (RFC 5322 section 3.6).
func (p *parcel) missing(name string, body []byte) string {
	var add strings.Builder
	h := mimeparse.Open(bytes.NewReader(body), mimeparse.Primary).Header
	if strings.TrimSpace(h.Get("From")) == "" {
		from := string(p.env.From)
		if from == "" {
			from = "MAILER-DAEMON@" + p.deps.Hostname
		}
		fmt.Fprintf(&add, "From: %s\r\n", (&netmail.Address{Name: name, Address: from}).String())
	}
	if strings.TrimSpace(h.Get("Date")) == "" {
		fmt.Fprintf(&add, "Date: %s\r\n", time.Now().Format(time.RFC1123Z))
	}
	if strings.TrimSpace(h.Get("Message-ID")) == "" {
		fmt.Fprintf(&add, "Message-ID: <%s@%s>\r\n", strings.TrimSuffix(p.name, maildrop.Suffix), p.deps.Hostname)
	}
	return add.String()
}

// clean makes a message of what a program has written: each line ends in CRLF, for a server that is
// given another end may see two messages, and there is no NUL. Fields in which this server speaks are
// left out, as forged says of each. eight: there are octets above 127.
func clean(text []byte, forged func(field []byte) bool) (out []byte, eight bool) {
	out = make([]byte, 0, len(text)+len(text)/32+2)
	field, header := 0, true // where the field at work begins
	for len(text) > 0 {
		line, rest := text, []byte(nil)
		if i := bytes.IndexAny(text, "\r\n"); i >= 0 {
			end := 1
			if bytes.HasPrefix(text[i:], []byte("\r\n")) {
				end = 2
			}
			line, rest = text[:i], text[i+end:]
		}
		text = rest
		if header && (len(line) == 0 || line[0] != ' ' && line[0] != '\t') {
			if len(out) > field && forged(out[field:]) {
				out = out[:field]
			}
			field, header = len(out), len(line) > 0
		}
		for _, c := range line {
			eight = eight || c > 127
			if c != 0 {
				out = append(out, c)
			}
		}
		out = append(out, '\r', '\n')
	}
	if header && len(out) > field && forged(out[field:]) {
		out = out[:field]
	}
	return out, eight
}

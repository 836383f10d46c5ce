package smtpclient

import (
	"bufio"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

// Limits on one reply. RFC 5321 section 4.5.3.1.5 allows lines of 512 octets. Exceeding the line length or line
// count below is a ProtocolError.
const (
	maxReplyLine  = 4096 // the size of the connection's read buffer
	maxReplyLines = 128

	MaxReplyText = 1024 // bytes of reply text retained
)

// ProtocolError reports that the server violated SMTP. The connection must be dropped, because later replies cannot
// be matched to commands.
type ProtocolError struct{ Text string }

// Error returns e.Text.
func (e *ProtocolError) Error() string { return e.Text }

// Response is a reply together with its raw lines, which are needed to parse an EHLO reply.
type Response struct {
	mail.Reply
	lines []string // without the code, at most maxReplyLines
}

// readResponse reads a reply of one or more lines (RFC 5321 section 4.2). It bounds memory use; the connection's
// watchdog bounds the time. If isBanner is set, the code may change from 2xx to an error: some servers start with
// 220 to detect early talkers, and reject the client in the last line.
func readResponse(r *bufio.Reader, isBanner bool, secrets *redactor, trace *smtptrace.Session) (Response, error) {
	var resp Response
	for len(resp.lines) < maxReplyLines {
		line, err := r.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return resp, &ProtocolError{fmt.Sprintf("the server sent a reply line of more than %d bytes", maxReplyLine)}
		}
		if err != nil {
			return resp, err
		}
		line = secrets.apply(line)
		trace.ReplyReceived(line)
		code, more, text, ok := cutReplyLine(line)
		if ok && isBanner && resp.Code/100 == 2 && code/100 > 3 {
			resp = Response{}
		}
		if !ok || resp.Code != 0 && code/100 != resp.Code/100 {
			return resp, &ProtocolError{fmt.Sprintf("the server sent a malformed reply: %q", Printable(string(line), 80))}
		}
		resp.Code = code
		resp.lines = append(resp.lines, text)
		if !more {
			resp.Reply = makeReply(code, resp.lines)
			return resp, nil
		}
	}
	return resp, &ProtocolError{fmt.Sprintf("the server sent a reply of more than %d lines", maxReplyLines)}
}

// cutReplyLine parses "250-text", "250 text" or "250".
func cutReplyLine(line []byte) (code int, more bool, text string, ok bool) {
	for len(line) > 0 && (line[len(line)-1] == '\n' || line[len(line)-1] == '\r') {
		line = line[:len(line)-1]
	}
	if len(line) < 3 || line[0] < '2' || line[0] > '5' {
		return 0, false, "", false
	}
	for _, c := range line[:3] {
		if c < '0' || c > '9' {
			return 0, false, "", false
		}
		code = code*10 + int(c-'0')
	}
	if len(line) == 3 {
		return code, false, "", true
	}
	if line[3] != ' ' && line[3] != '-' {
		return 0, false, "", false
	}
	return code, line[3] == '-', string(line[4:]), true
}

// makeReply joins the lines of a reply and extracts the enhanced status code, which is repeated on each line (RFC
// 2034 section 4). A status that contradicts the reply code is left in the text.
func makeReply(code int, lines []string) mail.Reply {
	r := mail.Reply{Code: code}
	var b strings.Builder
	for i, line := range lines {
		if len(line) > 1 && int(line[0]-'0') == code/100 {
			if s, rest := mail.ParseStatus(line); s != (mail.Status{}) {
				r.Status, line = s, rest
			}
		}
		if len(lines) == 1 {
			r.Text = Printable(line, MaxReplyText)
			return r
		}
		if i > 0 {
			b.WriteByte('\n')
		}
		if b.Len() > 4*MaxReplyText {
			break
		}
		b.WriteString(line)
	}
	r.Text = Printable(b.String(), MaxReplyText)
	return r
}

// Printable sanitizes untrusted text for logs, stored records and terminals. It replaces unprintable characters
// other than line breaks with '?' and truncates the result to limit bytes.
func Printable(s string, limit int) string {
	if len(s) <= limit && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' }) {
		return strings.TrimRight(s, " ")
	}
	var b strings.Builder
	b.Grow(min(len(s), limit))
	for i, r := range s {
		if r == utf8.RuneError {
			if _, n := utf8.DecodeRuneInString(s[i:]); n <= 1 {
				r = '?'
			}
		}
		switch {
		case r == '\t':
			r = ' '
		case r != '\n' && !unicode.IsPrint(r):
			r = '?'
		}
		if b.Len()+utf8.RuneLen(r) > limit {
			break
		}
		b.WriteRune(r)
	}
	return strings.TrimRight(b.String(), " \n")
}

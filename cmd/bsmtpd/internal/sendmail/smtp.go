package sendmail

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/server/pickup/maildrop"
)

// serveSMTP accepts mail by SMTP on standard input (-bs), which many PHP programs use. It is as lenient as Postfix
// in this mode: lines, including the final dot, may end in a bare LF, HELO is optional, and addresses need no
// domain. The exit code is 0 even if a message is rejected, because the replies report each result.
func serveSMTP(ctx context.Context, a *cli.App) error {
	s := &smtpSession{app: a, in: bufio.NewReader(a.In)}
	done := make(chan error, 1)
	go func() { done <- s.run() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done(): // standard input may never be closed
		return exitErrorf(exTempFail, "%w", ctx.Err())
	}
}

// smtpSession is an SMTP session on standard input and output. Each message is written to the pickup directory
// before it is acknowledged.
type smtpSession struct {
	app      *cli.App
	in       *bufio.Reader
	envelope maildrop.Envelope
	crlf     bool // the last command ended in CRLF, as RFC 5321 requires
}

func (s *smtpSession) run() error {
	command, reply := "", "220 localhost ESMTP"
	for {
		fmt.Fprintf(s.app.Out, "%s\r\n", reply)
		if err := s.app.Out.Flush(); err != nil || strings.HasPrefix(reply, "221") { //textmatch: a reply code
			return err
		}
		line, err := s.in.ReadSlice('\n')
		for errors.Is(err, bufio.ErrBufferFull) { // discard an overlong line and reject it as an unknown command
			command = "-"
			_, err = s.in.ReadSlice('\n')
		}
		if err != nil && (!errors.Is(err, io.EOF) || len(line) == 0) {
			return nil // some clients exit without QUIT
		}
		if command == "" {
			command = string(bytes.TrimRight(line, "\r\n"))
		}
		s.crlf = bytes.HasSuffix(line, []byte("\r\n"))
		reply, command = s.handleCommand(command), ""
	}
}

// handleCommand executes an SMTP command and returns the reply.
func (s *smtpSession) handleCommand(command string) string {
	verb, arg, _ := strings.Cut(strings.TrimSpace(command), " ")
	switch strings.ToUpper(verb) {
	case "EHLO":
		s.envelope = maildrop.Envelope{}
		return fmt.Sprintf("250-localhost\r\n250-PIPELINING\r\n250-SIZE %d\r\n250-8BITMIME\r\n250-SMTPUTF8\r\n250 ENHANCEDSTATUSCODES", maildrop.MaxMessageBytes)
	case "HELO":
		s.envelope = maildrop.Envelope{}
		return "250 localhost"
	case "MAIL":
		return s.mail(arg)
	case "RCPT":
		return s.rcpt(arg)
	case "DATA":
		return s.data()
	case "RSET":
		s.envelope = maildrop.Envelope{}
		return "250 2.0.0 ok"
	case "NOOP":
		return "250 2.0.0 ok"
	case "VRFY":
		return "252 2.0.0 cannot verify the user, but will attempt delivery"
	case "QUIT":
		return "221 2.0.0 bye"
	}
	return "502 5.5.1 command not recognized"
}

func (s *smtpSession) mail(arg string) string {
	from, ok := parsePath(arg, "FROM:")
	switch {
	case !ok:
		return "501 5.5.4 expected MAIL FROM:<address>"
	case s.envelope.From != nil:
		return "503 5.5.1 nested MAIL command; send RSET first"
	}
	s.envelope.From = &from
	return "250 2.1.0 sender ok"
}

func (s *smtpSession) rcpt(arg string) string {
	to, ok := parsePath(arg, "TO:")
	switch {
	case s.envelope.From == nil:
		return "503 5.5.1 send MAIL first"
	case !ok || to == "":
		return "501 5.5.4 expected RCPT TO:<address>"
	case len(s.envelope.To) == maildrop.MaxRecipients:
		return "452 4.5.3 too many recipients; send the rest in another transaction"
	}
	s.envelope.To = append(s.envelope.To, to)
	return "250 2.1.5 recipient ok"
}

func (s *smtpSession) data() string {
	if len(s.envelope.To) == 0 {
		return "554 5.5.1 no valid recipients"
	}
	fmt.Fprint(s.app.Out, "354 end data with <CR><LF>.<CR><LF>\r\n")
	if err := s.app.Out.Flush(); err != nil {
		return "421 4.3.0 cannot write replies"
	}
	data, err := s.readData()
	envelope := s.envelope
	s.envelope = maildrop.Envelope{}
	switch {
	case err != nil:
		return "451 4.3.0 unexpected end of message data"
	case len(data) > maildrop.MaxMessageBytes:
		return fmt.Sprintf("552 5.3.4 the message is larger than %d MiB", maildrop.MaxMessageBytes>>20)
	}
	file, err := maildrop.Encode(envelope, normalizeMessage(data))
	if err != nil {
		return "554 5.5.0 " + oneLine(err)
	}
	if err := writeToMaildrop(s.app, file); err != nil {
		return "451 4.3.0 " + oneLine(err)
	}
	return "250 2.0.0 message accepted"
}

// readData reads message data up to the terminating dot line. An oversized message is read to its end, but
// buffering stops just above the limit.
//
// A client that uses CRLF dot-stuffs only after CRLF. For such a client, a bare LF must not end a line. Otherwise
// untrusted text, such as web form input, could end the message with ".\n" and inject commands.
func (s *smtpSession) readData() ([]byte, error) {
	var data bytes.Buffer
	var last byte // last byte of the previous chunk
	for atLineStart := true; ; {
		chunk, err := s.in.ReadSlice('\n')
		atLineEnd := err == nil && (!s.crlf || bytes.HasSuffix(chunk, []byte("\r\n")) || len(chunk) == 1 && last == '\r')
		if len(chunk) > 0 {
			last = chunk[len(chunk)-1]
		}
		if atLineStart && bytes.HasPrefix(chunk, []byte(".")) {
			if chunk = chunk[1:]; atLineEnd && len(bytes.TrimRight(chunk, "\r\n")) == 0 {
				return data.Bytes(), nil
			}
		}
		if data.Len() <= maildrop.MaxMessageBytes {
			data.Write(chunk)
		}
		if atLineStart = atLineEnd; err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
	}
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// parsePath returns the address in a MAIL or RCPT argument. Angle brackets are optional. An obsolete source route
// and any ESMTP parameters are ignored.
func parsePath(arg, keyword string) (address string, ok bool) {
	if len(arg) < len(keyword) || !strings.EqualFold(arg[:len(keyword)], keyword) {
		return "", false
	}
	arg = strings.TrimSpace(arg[len(keyword):])
	if rest, bracketed := strings.CutPrefix(arg, "<"); bracketed {
		address, _, ok = strings.Cut(rest, ">")
	} else {
		address, _, _ = strings.Cut(arg, " ")
		ok = address != ""
	}
	if strings.HasPrefix(address, "@") {
		_, address, ok = strings.Cut(address, ":")
	}
	return address, ok && !strings.ContainsAny(address, "<>,")
}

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

// serveSMTP takes mail by SMTP on standard input (-bs), as many programs in PHP hand it over. It is as lenient
// as Postfix is there: lines may end in LF, also the one with a dot, nobody has to greet, and an address
// needs no domain. The exit code is 0, for the replies have told what became of each message.
func serveSMTP(ctx context.Context, a *cli.App) error {
	t := &talk{app: a, in: bufio.NewReader(a.In)}
	ended := make(chan error, 1)
	go func() { ended <- t.run() }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done(): // standard input may stay open for ever
		return exitWith(exTempFail, "%w", ctx.Err())
	}
}

// talk is the session. Each message is left in the folder like others, before its sender is told that it
// is taken.
type talk struct {
	app    *cli.App
	in     *bufio.Reader
	letter maildrop.Envelope
	crlf   bool // the last command ended as RFC 5321 has it
}

func (t *talk) run() error {
	said, reply := "", "220 localhost ESMTP"
	for {
		fmt.Fprintf(t.app.Out, "%s\r\n", reply)
		if err := t.app.Out.Flush(); err != nil || strings.HasPrefix(reply, "221") {
			return err
		}
		line, err := t.in.ReadSlice('\n')
		for errors.Is(err, bufio.ErrBufferFull) { // a line that long is no command
			said = "-"
			_, err = t.in.ReadSlice('\n')
		}
		if err != nil && (!errors.Is(err, io.EOF) || len(line) == 0) {
			return nil // some just leave
		}
		if said == "" {
			said = string(bytes.TrimRight(line, "\r\n"))
		}
		t.crlf = bytes.HasSuffix(line, []byte("\r\n"))
		reply, said = t.answer(said), ""
	}
}

// answer obeys a command.
func (t *talk) answer(said string) string {
	verb, arg, _ := strings.Cut(strings.TrimSpace(said), " ")
	switch strings.ToUpper(verb) {
	case "EHLO":
		t.letter = maildrop.Envelope{}
		return fmt.Sprintf("250-localhost\r\n250-PIPELINING\r\n250-SIZE %d\r\n250-8BITMIME\r\n250-SMTPUTF8\r\n250 ENHANCEDSTATUSCODES", maildrop.MaxMessageBytes)
	case "HELO":
		t.letter = maildrop.Envelope{}
		return "250 localhost"
	case "MAIL":
		return t.mail(arg)
	case "RCPT":
		return t.rcpt(arg)
	case "DATA":
		return t.data()
	case "RSET":
		t.letter = maildrop.Envelope{}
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

func (t *talk) mail(arg string) string {
	from, ok := pathOf(arg, "FROM:")
	switch {
	case !ok:
		return "501 5.5.4 expected MAIL FROM:<address>"
	case t.letter.From != nil:
		return "503 5.5.1 nested MAIL command; send RSET first"
	}
	t.letter.From = &from
	return "250 2.1.0 sender ok"
}

func (t *talk) rcpt(arg string) string {
	to, ok := pathOf(arg, "TO:")
	switch {
	case t.letter.From == nil:
		return "503 5.5.1 send MAIL first"
	case !ok || to == "":
		return "501 5.5.4 expected RCPT TO:<address>"
	case len(t.letter.To) == maildrop.MaxRecipients:
		return "452 4.5.3 too many recipients; send the rest in another transaction"
	}
	t.letter.To = append(t.letter.To, to)
	return "250 2.1.5 recipient ok"
}

func (t *talk) data() string {
	if len(t.letter.To) == 0 {
		return "554 5.5.1 no valid recipients"
	}
	fmt.Fprint(t.app.Out, "354 end data with <CR><LF>.<CR><LF>\r\n")
	if err := t.app.Out.Flush(); err != nil {
		return "421 4.3.0 cannot write replies"
	}
	text, err := t.text()
	letter := t.letter
	t.letter = maildrop.Envelope{}
	switch {
	case err != nil:
		return "451 4.3.0 unexpected end of message data"
	case len(text) > maildrop.MaxMessageBytes:
		return fmt.Sprintf("552 5.3.4 the message is larger than %d MiB", maildrop.MaxMessageBytes>>20)
	}
	file, err := maildrop.Encode(letter, asMessage(text))
	if err != nil {
		return "554 5.5.0 " + oneLine(err)
	}
	if err := leave(t.app, file); err != nil {
		return "451 4.3.0 " + oneLine(err)
	}
	return "250 2.0.0 message accepted"
}

// text reads a message up to the line with a dot. What is too large is read to its end, and not kept.
//
// A program that ends its lines in CRLF doubles the dots behind CRLF alone. A bare LF in what it passes on, which may be
// a stranger's words in a form on the web, ends no line then, or the words behind ".\n" would be commands.
func (t *talk) text() ([]byte, error) {
	var text bytes.Buffer
	var last byte // of the piece before
	for begins := true; ; {
		piece, err := t.in.ReadSlice('\n')
		ended := err == nil && (!t.crlf || bytes.HasSuffix(piece, []byte("\r\n")) || len(piece) == 1 && last == '\r')
		if len(piece) > 0 {
			last = piece[len(piece)-1]
		}
		if begins && bytes.HasPrefix(piece, []byte(".")) {
			if piece = piece[1:]; ended && len(bytes.TrimRight(piece, "\r\n")) == 0 {
				return text.Bytes(), nil
			}
		}
		if text.Len() <= maildrop.MaxMessageBytes {
			text.Write(piece)
		}
		if begins = ended; err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
	}
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// pathOf reads the address of MAIL or RCPT, as it stands there: with < and > or without, behind a route that
// nobody goes by any more, and before parameters that do not matter here.
func pathOf(arg, word string) (address string, ok bool) {
	if len(arg) < len(word) || !strings.EqualFold(arg[:len(word)], word) {
		return "", false
	}
	arg = strings.TrimSpace(arg[len(word):])
	if rest, in := strings.CutPrefix(arg, "<"); in {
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

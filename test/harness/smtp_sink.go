package harness

import (
	"bufio"
	"io"
	"net"
	"strconv"
	"strings"
)

// SMTPSink is a minimal SMTP server that acts as a customer's mail server. It assumes a well-behaved client.
type SMTPSink struct {
	Extensions    []string                     // advertised in addition to ENHANCEDSTATUSCODES
	ShuttingDown  func() bool                  // optional; MAIL gets a 421 reply if it returns true
	HELOOnly      bool                         // reject EHLO
	RejectRcpt    func(to string) string       // optional; returns a rejection for the RCPT argument, or "" to accept
	RejectMessage func(ReceivedMessage) string // optional; returns a rejection for the message, or "" to accept
	OnMessage     func(ReceivedMessage)        // called for each accepted message before the reply is sent
}

// ReceivedMessage is a message exactly as an SMTPSink received it.
type ReceivedMessage struct {
	From string   // the argument of MAIL: "FROM:<anna@example.net>"
	To   []string // the arguments of the accepted RCPT commands
	Body []byte
}

// flushingConn flushes pending replies before each read, because the client may wait for them in the middle of a
// message.
type flushingConn struct {
	net.Conn
	w *bufio.Writer
}

func (c flushingConn) Read(b []byte) (int, error) {
	c.w.Flush() // the read below detects a broken connection
	return c.Conn.Read(b)
}

// Serve handles an SMTP session on c until the client quits or disconnects.
func (s *SMTPSink) Serve(c net.Conn) {
	w := bufio.NewWriter(c)
	r := bufio.NewReaderSize(flushingConn{c, w}, 64<<10)
	var m ReceivedMessage
	reply := func(text string) { w.WriteString(text + "\r\n") }
	finishMessage := func() {
		if s.RejectMessage != nil {
			if rejection := s.RejectMessage(m); rejection != "" {
				reply(rejection)
				return
			}
		}
		s.OnMessage(m)
		reply("250 2.0.0 kept")
		w.Flush() // the client may disconnect before completing its next message
	}
	reply("220 customer.example ESMTP")
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		verb, arg, _ := strings.Cut(strings.TrimSuffix(line, "\r\n"), " ")
		switch strings.ToUpper(verb) {
		case "EHLO":
			if s.HELOOnly {
				reply("500 what?")
				continue
			}
			reply("250-customer.example\r\n250-" + strings.Join(s.Extensions, "\r\n250-") + "\r\n250 ENHANCEDSTATUSCODES")
		case "MAIL":
			if s.ShuttingDown != nil && s.ShuttingDown() {
				reply("421 4.3.2 going off")
				w.Flush()
				io.Copy(io.Discard, c) // closing now could reset the connection and discard the reply
				return
			}
			m = ReceivedMessage{From: arg}
			reply("250 2.1.0 ok")
		case "RCPT":
			if s.RejectRcpt != nil {
				if rejection := s.RejectRcpt(arg); rejection != "" {
					reply(rejection)
					continue
				}
			}
			m.To = append(m.To, arg)
			reply("250 2.1.5 ok")
		case "DATA":
			if len(m.To) == 0 {
				reply("554 5.5.1 for nobody")
				continue
			}
			reply("354 go ahead")
			if m.Body, err = ReadData(r); err != nil {
				return
			}
			finishMessage()
		case "BDAT":
			size, last, _ := strings.Cut(arg, " ")
			n, _ := strconv.Atoi(size)
			chunk := make([]byte, n)
			if _, err := io.ReadFull(r, chunk); err != nil {
				return
			}
			m.Body = append(m.Body, chunk...)
			if last == "" {
				reply("250 2.0.0 goes on")
				continue
			}
			finishMessage()
		case "QUIT":
			reply("221 2.0.0 bye")
			w.Flush()
			return
		default:
			reply("250 2.0.0 ok")
		}
	}
}

// ReadData reads message data up to CRLF "." CRLF and removes dot-stuffing.
func ReadData(r *bufio.Reader) ([]byte, error) {
	var body []byte
	for {
		line, err := r.ReadString('\n')
		if err != nil || line == ".\r\n" {
			return body, err
		}
		body = append(body, strings.TrimPrefix(line, ".")...)
	}
}

package harness

import (
	"bufio"
	"io"
	"net"
	"strconv"
	"strings"
)

// SMTPSink is SMTP as a customer's server speaks it, as far as a good client goes.
type SMTPSink struct {
	Extensions    []string                     // offered, beside ENHANCEDSTATUSCODES
	ShuttingDown  func() bool                  // asked at each MAIL: it is answered with 421; nil: never
	HELOOnly      bool                         // it knows HELO alone
	RejectRcpt    func(to string) string       // the answer to a RCPT that is refused, whose argument it gets; nil, or empty: it is not
	RejectMessage func(ReceivedMessage) string // the answer to a whole message that is refused; nil, or empty: it is not
	OnMessage     func(ReceivedMessage)        // is given each message before it is answered
}

// ReceivedMessage is a message as the server got it, octet for octet.
type ReceivedMessage struct {
	From string   // the argument of MAIL: "FROM:<anna@example.net>"
	To   []string // those of RCPT
	Body []byte
}

// flushingConn sends the answers that wait before it waits for the client, who may wait for them
// in the middle of a message.
type flushingConn struct {
	net.Conn
	w *bufio.Writer
}

func (c flushingConn) Read(b []byte) (int, error) {
	c.w.Flush() // an error is met by who reads
	return c.Conn.Read(b)
}

// Serve holds the dialogue until the client ends it.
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
		w.Flush() // the client may go away before it has sent what follows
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
				io.Copy(io.Discard, c) // a close now would take the reply back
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

// ReadData reads until CRLF "." CRLF and takes the stuffed dots away.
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

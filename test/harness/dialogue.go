package harness

import (
	"bufio"
	"io"
	"net"
	"strconv"
	"strings"
)

// Dialogue is SMTP as a customer's server speaks it, as far as a good client goes.
type Dialogue struct {
	Extensions []string               // offered, beside ENHANCEDSTATUSCODES
	Leaves     func() bool            // asked at each MAIL: it is answered with 421; nil: never
	Old        bool                   // it knows HELO alone
	Refuse     func(to string) string // the answer to a RCPT that is refused, whose argument it gets; nil, or empty: it is not
	Sift       func(Taken) string     // the answer to a whole message that is refused; nil, or empty: it is not
	Take       func(Taken)            // is given each message before it is answered
}

// Taken is a message as the server got it, octet for octet.
type Taken struct {
	From string   // the argument of MAIL: "FROM:<anna@example.net>"
	To   []string // those of RCPT
	Body []byte
}

// answering sends the answers that wait before it waits for the client, who may wait for them
// in the middle of a message.
type answering struct {
	net.Conn
	w *bufio.Writer
}

func (a answering) Read(b []byte) (int, error) {
	a.w.Flush() // an error is met by who reads
	return a.Conn.Read(b)
}

// Hold holds the dialogue until the client ends it.
func (d *Dialogue) Hold(c net.Conn) {
	w := bufio.NewWriter(c)
	r := bufio.NewReaderSize(answering{c, w}, 64<<10)
	var m Taken
	say := func(s string) { w.WriteString(s + "\r\n") }
	kept := func() {
		if d.Sift != nil {
			if no := d.Sift(m); no != "" {
				say(no)
				return
			}
		}
		d.Take(m)
		say("250 2.0.0 kept")
		w.Flush() // the client may go away before it has sent what follows
	}
	say("220 customer.example ESMTP")
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		verb, arg, _ := strings.Cut(strings.TrimSuffix(line, "\r\n"), " ")
		switch strings.ToUpper(verb) {
		case "EHLO":
			if d.Old {
				say("500 what?")
				continue
			}
			say("250-customer.example\r\n250-" + strings.Join(d.Extensions, "\r\n250-") + "\r\n250 ENHANCEDSTATUSCODES")
		case "MAIL":
			if d.Leaves != nil && d.Leaves() {
				say("421 4.3.2 going off")
				w.Flush()
				io.Copy(io.Discard, c) // a close now would take the reply back
				return
			}
			m = Taken{From: arg}
			say("250 2.1.0 ok")
		case "RCPT":
			if d.Refuse != nil {
				if no := d.Refuse(arg); no != "" {
					say(no)
					continue
				}
			}
			m.To = append(m.To, arg)
			say("250 2.1.5 ok")
		case "DATA":
			if len(m.To) == 0 {
				say("554 5.5.1 for nobody")
				continue
			}
			say("354 go ahead")
			if m.Body, err = ReadData(r); err != nil {
				return
			}
			kept()
		case "BDAT":
			size, last, _ := strings.Cut(arg, " ")
			n, _ := strconv.Atoi(size)
			chunk := make([]byte, n)
			if _, err := io.ReadFull(r, chunk); err != nil {
				return
			}
			m.Body = append(m.Body, chunk...)
			if last == "" {
				say("250 2.0.0 goes on")
				continue
			}
			kept()
		case "QUIT":
			say("221 2.0.0 bye")
			w.Flush()
			return
		default:
			say("250 2.0.0 ok")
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

package demo

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/mail"
	"strings"
	"sync"
	"time"

	"github.com/emersion/go-smtp"
)

// customerServer is Jansen's mail server in the walkthrough. Its address stays the same while it is stopped, and
// connections are then refused.
type customerServer struct {
	addr     string
	subjects chan string // subjects of received messages, in order

	mu  sync.Mutex
	srv *smtp.Server
}

// choosePort picks a free port below the ephemeral range and above the range of test/harness, so that the port
// stays unused while the server is stopped.
func (c *customerServer) choosePort(rng *rand.Rand) error {
	c.subjects = make(chan string, 100)
	var err error
	for range 100 {
		c.addr = fmt.Sprintf("127.0.0.1:%d", 32_000+rng.IntN(700))
		var l net.Listener
		if l, err = net.Listen("tcp", c.addr); err == nil {
			return l.Close()
		}
	}
	return err
}

func (c *customerServer) start() error {
	l, err := net.Listen("tcp", c.addr)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.srv = smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return customerSession{c}, nil }))
	c.srv.Domain = "mail.jansen.example"
	go c.srv.Serve(l)
	return nil
}

func (c *customerServer) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.srv.Close()
}

// customerSession is an SMTP session of a customerServer.
type customerSession struct{ c *customerServer }

var _ smtp.Session = customerSession{}

func (s customerSession) Mail(string, *smtp.MailOptions) error { return nil }
func (s customerSession) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (s customerSession) Reset()                               {}
func (s customerSession) Logout() error                        { return nil }

func (s customerSession) Data(r io.Reader) error {
	m, err := mail.ReadMessage(r)
	if err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, m.Body); err != nil {
		return err
	}
	s.c.subjects <- m.Header.Get("Subject")
	return nil
}

// send sends a message to the demo node over SMTP, and prints and returns the final reply.
func (d *demo) send(from, subject string, size int, to ...string) (string, error) {
	conn, err := d.dial()
	if err != nil {
		return "", err
	}
	c := smtp.NewClient(conn)
	defer c.Close()
	reply, err := sendMessage(c, from, subject, size, to)
	if smtpErr, ok := errors.AsType[*smtp.SMTPError](err); ok {
		reply, err = fmt.Sprintf("%d %d.%d.%d %s", smtpErr.Code, smtpErr.EnhancedCode[0], smtpErr.EnhancedCode[1], smtpErr.EnhancedCode[2], smtpErr.Message), nil
	}
	if err != nil {
		return "", err
	}
	fmt.Fprintf(d.Out, "%s -> %s: %q\n    %s\n", from, strings.Join(to, ", "), subject, reply)
	d.Out.Flush()
	return reply, nil
}

func sendMessage(c *smtp.Client, from, subject string, size int, to []string) (string, error) {
	if err := c.Mail(from, nil); err != nil {
		return "", err
	}
	for _, t := range to {
		if err := c.Rcpt(t, nil); err != nil {
			return "", err
		}
	}
	w, err := c.Data()
	if err != nil {
		return "", err
	}
	fmt.Fprintf(w, "From: <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%d@demo.example>\r\n\r\n", from,
		strings.Join(to, ">, <"), subject, time.Now().Format(time.RFC1123Z), time.Now().UnixNano())
	line := strings.Repeat("All is well here. ", 4) + "\r\n"
	for n := 0; n < size; n += len(line) {
		if _, err := io.WriteString(w, line); err != nil {
			return "", err
		}
	}
	resp, err := w.CloseWithResponse()
	if err != nil {
		return "", err
	}
	return "250 " + resp.StatusText, c.Quit()
}

package migration

import (
	"bytes"
	"fmt"
	"net"
	"net/textproto"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// probe is a message that both servers get. Its number is its index in the list of probes.
type probe struct{ client, sender, recipient string }

func (p probe) String() string {
	return fmt.Sprintf("client %s, from <%s>, to <%s>", p.client, p.sender, p.recipient)
}

// The hop of a message that has not left the server.
const (
	inMailbox = "mailbox"
	inQueue   = "queue"
)

// delivery is where one copy of a probe ended up.
type delivery struct {
	recipient string // for a mailbox, the user's address or Unix name in Postfix
	hop       string // HOST:PORT, inMailbox or inQueue
	tls       tlsLevel
	login     bool
}

func (d delivery) String() string {
	switch {
	case d.hop == inMailbox || d.hop == inQueue:
		return d.recipient + " in " + d.hop
	case d.login:
		return fmt.Sprintf("%s at %s (%s, login)", d.recipient, d.hop, d.tls)
	}
	return fmt.Sprintf("%s at %s (%s)", d.recipient, d.hop, d.tls)
}

// outcome is what a server did with a probe.
type outcome struct {
	reply      string // the rejection, or the reply to the message
	deliveries []delivery
	undecided  bool // Postfix cannot deliver it under any TLS level, so its configuration says nothing about it
}

func (o outcome) accepted() bool { return strings.HasPrefix(o.reply, "250") }

// add records a delivery. Of several to the same recipient and hop, the first counts, which has the lowest TLS level.
func (o *outcome) add(d delivery) {
	if !slices.ContainsFunc(o.deliveries, func(old delivery) bool { return old.recipient == d.recipient && old.hop == d.hop }) {
		o.deliveries = append(o.deliveries, d)
	}
}

func (o outcome) String() string {
	switch {
	case !o.accepted():
		return o.reply
	case len(o.deliveries) == 0:
		return "accepted, but not delivered"
	}
	return fmt.Sprint(o.deliveries)
}

var probeHeader = regexp.MustCompile(`(?m)^Subject: probe (\d+)$`)

// probeNumber returns the number of a probe. ok is false for any other message, such as the bounce of a probe.
func probeNumber(message []byte) (number int, ok bool) {
	header, _, _ := bytes.Cut(bytes.ReplaceAll(message, []byte("\r"), nil), []byte("\n\n"))
	m := probeHeader.FindSubmatch(header)
	if m == nil {
		return 0, false
	}
	number, err := strconv.Atoi(string(m[1]))
	return number, err == nil
}

// send sends the probes with the given numbers to a server, and stores its replies in outcomes.
func send(t *testing.T, server string, probes []probe, numbers []int, outcomes []outcome) {
	t.Helper()
	sessions := map[string]*textproto.Conn{} // by client
	for _, number := range numbers {
		p := probes[number]
		c := sessions[p.client]
		ask := func(format string, args ...any) string {
			if format != "" {
				must(t, c.PrintfLine(format, args...))
			}
			code, text, err := c.ReadResponse(0)
			if err != nil {
				t.Fatalf("%s, %s: %v", server, p, err)
			}
			return fmt.Sprint(code, " ", text)
		}
		if c == nil {
			conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(p.client)}}).Dial("tcp", server)
			must(t, err)
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(harness.Timeout))
			c = textproto.NewConn(conn)
			sessions[p.client] = c
			ask("")
			ask("EHLO client.world.example")
		}
		reply := ask("MAIL FROM:<%s>", p.sender)
		if reply[0] == '2' {
			reply = ask("RCPT TO:<%s> NOTIFY=NEVER", p.recipient)
		}
		if reply[0] == '2' {
			reply = ask("DATA")
		}
		if reply[0] == '3' {
			reply = ask("From: <%s>\r\nTo: <%s>\r\nDate: %s\r\nMessage-ID: <%d@probe.example>\r\nSubject: probe %[4]d\r\n\r\nHello.\r\n.",
				p.sender, p.recipient, time.Now().Format(time.RFC1123Z), number)
		} else {
			ask("RSET")
		}
		outcomes[number].reply = reply
	}
}

// upTo returns the numbers from 0 to n-1.
func upTo(n int) []int {
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = i
	}
	return numbers
}

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"regexp"
	"sync/atomic"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// relay is the server of the outbound measurements. Each sender is another host in a customer's relay network.
type relay struct {
	*instance
	smarthost net.Listener
	senders   atomic.Uint32
}

// startRelay starts a server without sending limits, whose smarthost accepts all mail. The caller must call stop, even
// after an error.
func (s *servers) startRelay(ctx context.Context, binary string) (*relay, error) {
	if err := s.prepare(); err != nil {
		return nil, err
	}
	smarthost, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() {
		sink := harness.SMTPSink{Extensions: []string{"8BITMIME", "PIPELINING"}, OnMessage: func(harness.ReceivedMessage) {}}
		for c, err := smarthost.Accept(); err == nil; c, err = smarthost.Accept() {
			go sink.Serve(c)
		}
	}()
	in, err := s.startInstance(binary, "relay", harness.Settings{"delivery.smarthost": smarthost.Addr().String(), "relay.listen": []string{"127.0.0.2:0"},
		"relay.plans.paid.messages": 0, "relay.reputation.burst_min_recipients": 0})
	if err != nil {
		return nil, err
	}
	err = in.run(ctx, "account add customer --plan paid --route 127.0.0.1:1", "account set customer --add-relay-network 127.1.0.0/16",
		"domain add customer.example --account customer")
	return &relay{instance: in, smarthost: smarthost}, err
}

// sendRun submits messages as a new sender, and returns how many of them were delivered.
func (r *relay) sendRun(ctx context.Context, messages []message) (left int, err error) {
	n := r.senders.Add(1)
	sender := net.IPv4(127, 1, byte(n>>8), byte(n))
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: sender}}).DialContext(ctx, "tcp", r.process.Addr("relay.listen"))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	c, err := smtp.NewClient(conn, "")
	if err != nil {
		return 0, err
	}
	if err := c.Hello("mail.customer.example"); err != nil {
		return 0, err
	}
	for i, m := range messages {
		to := fmt.Sprintf("reader-%d-%d@world.example", n, i)
		if err := transfer(c, "info@customer.example", []string{to}, underCustomerHeader(m.data, to)); err != nil {
			return 0, fmt.Errorf("%s: %w", m.name, err)
		}
	}
	filter := wire.Filter{SentBy: "customer/" + sender.String()}
	err = harness.Poll(func() error {
		left = len(messages)
		for row, err := range r.api.Messages(ctx, filter, client.Page{}) {
			if err != nil {
				return err
			}
			if row.QueueName != wire.StateHold {
				return errors.New("mail is still queued")
			}
			left--
		}
		return nil
	})
	return left, err
}

var contentFields = regexp.MustCompile(`(?im)^(Subject|Content-Type|Content-Transfer-Encoding):.*(\n[ \t].*)*\n`)

// underCustomerHeader returns the subject and content of a message, with the header of a customer's mail program.
func underCustomerHeader(msg []byte, to string) []byte {
	header, body, _ := bytes.Cut(msg, []byte("\r\n\r\n"))
	now := time.Now()
	out := fmt.Appendf(nil, "From: info@customer.example\r\nTo: %s\r\nDate: %s\r\nMessage-ID: <%d@customer.example>\r\nMIME-Version: 1.0\r\n",
		to, now.Format(time.RFC1123Z), now.UnixNano())
	for _, field := range contentFields.FindAllString(string(header)+"\r\n", -1) {
		out = append(out, field...)
	}
	return append(append(out, "\r\n"...), body...)
}

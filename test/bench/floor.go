package main

import (
	"context"
	"io"
	"net"

	"github.com/emersion/go-smtp"
)

// protocolFloor sends the load of accept4k to a bare go-smtp server that discards all mail. Its figures show the cost
// of the kernel's TCP stack, the SMTP library and smtp-source. The server runs in this process, which is otherwise idle.
func protocolFloor(ctx context.Context, b *bench) error {
	if err := requireFiles(smtpSource); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	srv := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return discardSession{}, nil }))
	defer srv.Close()
	go srv.Serve(listener)
	addr := listener.Addr().String()
	l := load{bench: b, sessions: 64, size: 4096}
	perSecond, err := l.warmUp(ctx, addr, b.roundDuration()/10)
	if err != nil {
		return err
	}
	count := max(2*l.sessions, int(perSecond*b.roundDuration().Seconds()))
	rate := measurement{Name: "bare go-smtp discards 4 KiB, 64 sessions", Unit: "messages/s"}
	cpu := measurement{Name: "its CPU time per 1,000 messages", Unit: "s"}
	for range b.rounds {
		before := ownCPU()
		elapsed, err := l.send(ctx, addr, count)
		if err != nil {
			return err
		}
		rate.add("bsmtpd", float64(count)/elapsed.Seconds())
		cpu.add("bsmtpd", (ownCPU()-before).Seconds()/float64(count)*1000)
	}
	b.measurements = append(b.measurements, rate, cpu)
	return nil
}

// discardSession accepts and discards every message.
type discardSession struct{}

func (discardSession) Mail(string, *smtp.MailOptions) error { return nil }
func (discardSession) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (discardSession) Reset()                               {}
func (discardSession) Logout() error                        { return nil }

func (discardSession) Data(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

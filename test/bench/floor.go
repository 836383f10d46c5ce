package main

import (
	"context"
	"io"
	"net"
	"sync/atomic"

	"github.com/emersion/go-smtp"
)

// floor is a bare go-smtp server that discards all mail. Its figures show the cost of the kernel's TCP stack and the
// SMTP library. It runs in this process, so the load must come from smtp-source.
type floor struct {
	noDelivery
	srv      *smtp.Server
	smtp     string
	received atomic.Int64
}

var _ server = (*floor)(nil)

func (f *floor) name() string         { return "floor" }
func (f *floor) addr() string         { return f.smtp }
func (f *floor) group() *processGroup { return &processGroup{self: true} }
func (f *floor) stop()                { f.srv.Close() }

func (f *floor) start(context.Context, serverConfig) error {
	f.srv = smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return discardSession{&f.received}, nil }))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	f.smtp = listener.Addr().String()
	go f.srv.Serve(listener)
	return nil
}

// queued returns the number of discarded messages.
func (f *floor) queued(context.Context) (int, error) { return int(f.received.Load()), nil }

// floorMeasurements returns the rows for the floor's values in rate and cpu, and a row for bsmtpd's CPU time
// relative to the floor's in the same round.
func floorMeasurements(description string, rate, cpu measurement, atMost float64) []measurement {
	relative := measurement{Name: "CPU time of bsmtpd, relative to the floor", Target: target{AtMost: atMost}}
	for round := range min(len(cpu.Bsmtpd), len(cpu.floor)) {
		relative.add("bsmtpd", cpu.Bsmtpd[round]/cpu.floor[round])
	}
	return []measurement{
		{Name: "floor: " + description, Unit: rate.Unit, Bsmtpd: rate.floor},
		{Name: "floor: " + cpu.Name, Unit: cpu.Unit, Bsmtpd: cpu.floor},
		relative,
	}
}

// discardSession accepts, counts and discards every message.
type discardSession struct{ received *atomic.Int64 }

func (discardSession) Mail(string, *smtp.MailOptions) error { return nil }
func (discardSession) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (discardSession) Reset()                               {}
func (discardSession) Logout() error                        { return nil }

func (s discardSession) Data(r io.Reader) error {
	s.received.Add(1)
	_, err := io.Copy(io.Discard, r)
	return err
}

package smtpd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

const (
	// lookTime is how long rules may look at a message. Its client is waiting, and one that
	// gives up sends it again, though it was stored: RFC 5321 section 4.5.3.2.6 tells clients
	// to wait for 10 minutes, and some do not.
	lookTime  = time.Minute
	maxFields = 64 << 10 // octets of the fields that they may add to a copy,
	allFields = 1 << 20  // and to all: they go into one command of the log
)

// look lets rules read the message that has come. f must return when its context ends: after
// lookTime, or when the server stops. That the client has left does not end it.
func (s *session) look(f func(context.Context, *message) error) error {
	ctx, cancel := context.WithTimeout(s.srv.looks, lookTime)
	m := &message{body: &s.tx.body, size: s.tx.body.size, ctx: ctx}
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		cancel()
	}()
	return f(ctx, m)
}

// message is a whole message as it will be stored, from the Received field of this server on.
// It can be read any number of times, by several goroutines too, as long as the look lasts.
// After that its memory is for the mail of others, and whoever still reads gets an error: an
// HTTP client, for one, may go on sending for a moment when it has given up.
type message struct {
	body *body
	size int64
	ctx  context.Context // of the look
	mu   sync.RWMutex    // held by who reads, and to end the look
}

// open reads it from the beginning.
func (m *message) open() io.Reader { return &messageReader{m: m} }

type messageReader struct {
	m *message
	r io.Reader // nil: nothing was read yet
}

func (r *messageReader) Read(p []byte) (int, error) {
	r.m.mu.RLock()
	defer r.m.mu.RUnlock()
	if err := r.m.ctx.Err(); err != nil {
		return 0, err
	}
	if r.r == nil {
		r.r = r.m.body.reader()
	}
	return r.r.Read(p)
}

// looked asks the rules what becomes of the message.
func (s *session) looked() (sifted, *refusal) {
	out, err := s.at.rules.data(s)
	if err == nil {
		err = out.check()
	}
	if err != nil {
		return out, s.notStored(fmt.Errorf("check the message: %w", err))
	}
	if s.client.IsValid() {
		out.arrival.Client = s.client.WithZone("")
	}
	out.arrival.Helo, out.arrival.Submitter = s.helo, s.tx.sender()
	n := out.fit()
	s.tx.held += n
	s.srv.bodies.beside.Add(n)
	return out, nil
}

// areFields says that s is nothing or whole header fields, so that the header goes on behind it.
func areFields(s string) bool {
	var h header
	for line := range strings.Lines(s) {
		text, ended := strings.CutSuffix(line, "\r\n")
		if !ended || strings.ContainsAny(text, "\r\x00") {
			return false
		}
		if kind := h.begins([]byte(text), true); kind != field && kind != received {
			return false
		}
		h.lines++
	}
	return true
}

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
	// scanTimeout is how long rules may look at a message. Its client is waiting, and one that
	// gives up sends it again, though it was stored: RFC 5321 section 4.5.3.2.6 tells clients
	// to wait for 10 minutes, and some do not.
	scanTimeout          = time.Minute
	maxPrependBytes      = 64 << 10 // octets of the fields that they may add to a copy,
	maxTotalPrependBytes = 1 << 20  // and to all: they go into one command of the log
)

// scanMessage lets rules read the message that has come. f must return when its context ends: after
// scanTimeout, or when the server stops. That the client has left does not end it.
func (s *session) scanMessage(f func(context.Context, *message) error) error {
	ctx, cancel := context.WithTimeout(s.srv.checkCtx, scanTimeout)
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

// checkMessage asks the rules what becomes of the message.
func (s *session) checkMessage() (routedMessage, *rejection) {
	routed, err := s.listener.handler.data(s)
	if err == nil {
		err = routed.checkHeaders()
	}
	if err != nil {
		return routed, s.storeFailure(fmt.Errorf("check the message: %w", err))
	}
	if s.client.IsValid() {
		routed.arrival.Client = s.client.WithZone("")
	}
	routed.arrival.Helo, routed.arrival.Submitter = s.helo, s.tx.submitterLogin()
	n := routed.limitHeaders()
	s.tx.reservedBytes += n
	s.srv.bodies.overhead.Add(n)
	return routed, nil
}

// isHeaderBlock says that s is nothing or whole header fields, so that the header goes on behind it.
func isHeaderBlock(s string) bool {
	var h headerScanner
	for line := range strings.Lines(s) {
		text, ended := strings.CutSuffix(line, "\r\n")
		if !ended || strings.ContainsAny(text, "\r\x00") {
			return false
		}
		if kind := h.classify([]byte(text), true); kind != lineField && kind != lineReceived {
			return false
		}
		h.lines++
	}
	return true
}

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
	// scanTimeout limits the content checks of a message. A client that times out meanwhile resends the message
	// even if it was stored. RFC 5321 section 4.5.3.2.6 recommends that clients wait 10 minutes, but some do not.
	scanTimeout          = time.Minute
	maxPrependBytes      = 64 << 10 // headers added to one copy
	maxTotalPrependBytes = 2 << 20  // headers added to all copies, which must fit in one Raft command
)

// scanMessage calls f with read access to the received message. f must return when its context is canceled, which
// happens after scanTimeout or at shutdown, but not when the client disconnects.
func (s *session) scanMessage(f func(context.Context, *scannedMessage) error) error {
	ctx, cancel := context.WithTimeout(s.srv.checkCtx, scanTimeout)
	m := &scannedMessage{body: &s.tx.body, size: s.tx.body.size, ctx: ctx}
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		cancel()
	}()
	return f(ctx, m)
}

// scannedMessage gives content checks access to a complete message as it will be stored, including this server's Received
// header. It can be read repeatedly and concurrently until the scan ends. Later reads fail, because the memory is
// reused for other mail. Such reads do occur: an HTTP client may keep sending briefly after it has given up.
type scannedMessage struct {
	body *body
	size int64
	ctx  context.Context // canceled when the scan ends
	mu   sync.RWMutex    // read-locked during reads, and locked to end the scan
}

// open returns a new reader positioned at the start of the message.
func (m *scannedMessage) open() io.Reader { return &messageReader{m: m} }

// messageReader reads a message, and fails once the scan has ended.
type messageReader struct {
	m *scannedMessage
	r io.Reader // nil before the first read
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

// checkMessage runs the listener's checks on the complete message and returns its routing.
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

// isHeaderBlock reports whether s consists of zero or more complete header fields, and so can be prepended to a
// message.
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

package dispatch

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// stream is the leader's dispatch stream to one node. It reconnects after every failure.
type stream struct {
	owner  *Dispatcher
	node   string
	cancel context.CancelFunc

	conn   atomic.Pointer[streamConn] // nil while disconnected
	lastID atomic.Uint64
}

// streamConn is one connection of a stream.
type streamConn struct {
	out  chan []byte
	done chan struct{} // closed when the connection ends

	capacity atomic.Value // the node's latest delivery.Capacity
	pending  sync.Map     // maps the ID of an assignment to its chan event
}

// currentCapacity returns the node's capacity, which is zero until it has sent one on the current connection.
func (s *stream) currentCapacity() (capacity delivery.Capacity) {
	if c := s.conn.Load(); c != nil {
		capacity, _ = c.capacity.Load().(delivery.Capacity)
	}
	return capacity
}

// push sends one assignment and waits for its result.
func (s *stream) push(ctx context.Context, a delivery.Assignment, onClaim func()) (delivery.Report, error) {
	c := s.conn.Load()
	if c == nil {
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "the dispatch stream to node "+s.node+" is down")
	}
	id := s.lastID.Add(1)
	events := make(chan event, 2) // at most two events: claimed, then ended or refused
	c.pending.Store(id, events)
	defer c.pending.Delete(id)
	data, err := json.Marshal(assignment{id, a})
	if err != nil {
		return delivery.Report{}, err
	}
	select {
	case c.out <- append(data, '\n'):
	case <-c.done:
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "lost the dispatch stream to node "+s.node)
	case <-ctx.Done():
		return delivery.Report{}, context.Cause(ctx)
	}
	for {
		var e event
		select {
		case e = <-events:
		case <-ctx.Done():
			return delivery.Report{}, context.Cause(ctx)
		case <-c.done:
			select {
			case e = <-events: // the event arrived before the connection ended
			default:
				return delivery.Report{}, errors.New("lost the dispatch stream to node " + s.node)
			}
		}
		switch {
		case e.Claimed:
			onClaim()
		case e.Ended != nil:
			return *e.Ended, nil
		case e.Refused != "":
			kind := mail.Unavailable
			if e.Full {
				kind = mail.Limit
			}
			return delivery.Report{}, delivery.NotStarted(kind, e.Refused)
		}
	}
}

// run keeps the stream connected until ctx is done.
func (s *stream) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := s.runOnce(ctx)
		if ctx.Err() == nil {
			s.owner.Log.Debug("dispatch stream lost; reconnecting", "to", s.node, "error", err)
		}
		host.Sleep(ctx, s.owner.reconnectDelay) // the loop ends with ctx
	}
}

// runOnce opens a connection and uses it until it fails.
func (s *stream) runOnce(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(s.owner.idleTimeout, func() { cancel(errors.New("the node is not responding")) })
	defer idleTimer.Stop()
	r, w := io.Pipe()
	defer w.Close()
	// net/http does not check ctx while it is blocked reading the request body.
	defer context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })()
	c := &streamConn{out: make(chan []byte, sendBuffer), done: make(chan struct{})}
	events, err := rpc.Open(ctx, s.owner.Client, http.MethodPost, s.node, pushPath, r)
	if err != nil {
		return rpc.Cause(err)
	}
	defer events.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer w.Close() // unblocks writeLoop
	defer close(c.done)
	wg.Go(func() { c.writeLoop(w) })
	s.conn.Store(c)
	defer s.conn.Store(nil)
	err = c.readLoop(events, func() { idleTimer.Reset(s.owner.idleTimeout) })
	return cmp.Or(context.Cause(ctx), err)
}

// writeLoop writes queued assignments, combining all that are waiting into one frame.
func (c *streamConn) writeLoop(w io.Writer) {
	for {
		var data []byte
		select {
		case data = <-c.out:
		case <-c.done:
			return
		}
		for n := len(c.out); n > 0; n-- {
			data = append(data, <-c.out...)
		}
		if _, err := w.Write(data); err != nil {
			return // readLoop detects the failure
		}
	}
}

// readLoop reads the node's events, stores its capacity, and passes the other events to the waiting push calls.
func (c *streamConn) readLoop(body io.Reader, onEvent func()) error {
	scanner := bufio.NewScanner(body)
	scanner.Buffer(nil, maxMessageBytes)
	for scanner.Scan() {
		var e event
		if err := json.Unmarshal(scanner.Bytes(), &e); err != nil {
			return fmt.Errorf("malformed event from node: %w", err)
		}
		onEvent()
		if e.Capacity != nil {
			c.capacity.Store(*e.Capacity)
		}
		if events, ok := c.pending.Load(e.ID); ok {
			select {
			case events.(chan event) <- e:
			default: // drop unexpected extra events
			}
		}
	}
	return cmp.Or(scanner.Err(), io.ErrUnexpectedEOF)
}

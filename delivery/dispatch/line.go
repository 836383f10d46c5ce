package dispatch

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// line is the line to one node. It is opened again whenever it breaks.
type line struct {
	node   string
	url    string
	client *http.Client
	log    *slog.Logger
	end    context.CancelFunc

	silence, again time.Duration

	mu       sync.Mutex // guards what follows
	open     *openLine  // nil: it is not
	capacity delivery.Capacity
	next     uint64
}

// openLine is a line as long as it holds.
type openLine struct {
	out  chan []byte
	done chan struct{} // closed when it breaks

	calls map[uint64]chan event // guarded by the line's mutex
}

func (l *line) state() delivery.Capacity {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		return delivery.Capacity{}
	}
	return l.capacity
}

// push sends one assignment and hears of it.
func (l *line) push(ctx context.Context, a delivery.Assignment, claimed func()) (delivery.Report, error) {
	events := make(chan event, 2) // all that can come: claimed, and ended or refused
	l.mu.Lock()
	o := l.open
	l.next++
	id := l.next
	if o != nil {
		o.calls[id] = events
	}
	l.mu.Unlock()
	if o == nil {
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "the dispatch stream to node "+l.node+" is down")
	}
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(o.calls, id)
	}()
	text, err := json.Marshal(assignment{id, a})
	if err != nil {
		return delivery.Report{}, err
	}
	select {
	case o.out <- append(text, '\n'):
	case <-o.done:
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "lost the dispatch stream to node "+l.node)
	case <-ctx.Done():
		return delivery.Report{}, context.Cause(ctx)
	}
	for {
		var e event
		select {
		case e = <-events:
		case <-ctx.Done():
			return delivery.Report{}, context.Cause(ctx)
		case <-o.done:
			select {
			case e = <-events: // it came before the line broke
			default:
				return delivery.Report{}, errors.New("lost the dispatch stream to node " + l.node)
			}
		}
		switch {
		case e.Claimed:
			claimed()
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

// keep opens the line again and again until ctx ends.
func (l *line) keep(ctx context.Context) {
	for ctx.Err() == nil {
		err := l.hold(ctx)
		if ctx.Err() == nil {
			l.log.Debug("dispatch stream lost; reconnecting", "to", l.node, "error", err)
		}
		if host.Sleep(ctx, l.again) != nil {
			return
		}
	}
}

// hold opens the line and uses it until it breaks.
func (l *line) hold(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(l.silence, func() { cancel(errors.New("the node is not responding")) })
	defer silence.Stop()
	r, w := io.Pipe()
	defer w.Close()
	// net/http does not look at ctx while it waits for more of the body.
	defer context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })()
	o := &openLine{out: make(chan []byte, lineMessages), done: make(chan struct{}), calls: map[uint64]chan event{}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, l.url, r)
	if err != nil {
		return err
	}
	resp, err := l.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		words, _ := io.ReadAll(io.LimitReader(resp.Body, 1000))
		return fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(words))
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer w.Close() // ends a write
	defer close(o.done)
	wg.Go(func() { o.write(w) })
	l.set(o)
	defer l.set(nil)
	err = l.hear(resp.Body, o, func() { silence.Reset(l.silence) })
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

func (l *line) set(o *openLine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open, l.capacity = o, delivery.Capacity{}
}

// write sends what is to be sent; messages that wait share a frame.
func (o *openLine) write(w io.Writer) {
	for {
		var text []byte
		select {
		case text = <-o.out:
		case <-o.done:
			return
		}
		for n := len(o.out); n > 0; n-- {
			text = append(text, <-o.out...)
		}
		if _, err := w.Write(text); err != nil {
			return // the reader finds out
		}
	}
}

// hear hands out what comes up the line.
func (l *line) hear(body io.Reader, o *openLine, alive func()) error {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, lineBytes)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return fmt.Errorf("malformed event from node: %w", err)
		}
		alive()
		l.mu.Lock()
		if e.Capacity != nil {
			l.capacity = *e.Capacity
		}
		call := o.calls[e.ID]
		l.mu.Unlock()
		if call != nil {
			select {
			case call <- e:
			default: // more than there can be; nobody waits for it
			}
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return io.ErrUnexpectedEOF
}

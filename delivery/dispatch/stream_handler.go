package dispatch

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/mail"
)

// pushPath is the call over which a leader gives sessions to a node. One call is a
// line that stays open: assignments go down in the request's body, and what becomes of
// them comes up in the answer's, a line of JSON each. (A call for each session was the
// first idea. A link bounds how many are at work at one time, and proposals would wait
// behind sessions that take an hour.)
const pushPath = "/v1/push"

const (
	maxMessageBytes      = 16 << 10        // of one message on a push line
	heartbeatInterval    = time.Second     // between two messages about the node's capacity
	eventBuffer          = 256             // that wait to be written
	maxAssigned          = 20_000          // sessions of one line: delivery.sessions may not be more
	streamIdleTimeout    = 5 * time.Second // a line of which nothing is heard is given up
	streamReconnectDelay = time.Second     // between two tries to open one
	memberPollInterval   = time.Second     // between two looks who is a member
	sendBuffer           = 256             // that wait to be sent
)

// assignment is what goes down a push line.
type assignment struct {
	ID uint64 `json:"id"`
	delivery.Assignment
}

// event is what comes up.
type event struct {
	ID       uint64             `json:"id,omitempty"` // 0: it is about the node
	Capacity *delivery.Capacity `json:"capacity,omitempty"`
	Claimed  bool               `json:"claimed,omitempty"`
	Ended    *delivery.Report   `json:"ended,omitempty"`
	Refused  string             `json:"refused,omitempty"` // there was no session
	Full     bool               `json:"full,omitempty"`    // because all places are taken
}

// sessionRunner pushes what it is given.
type sessionRunner interface {
	Serve(ctx context.Context, a delivery.Assignment, onClaim func()) (delivery.Report, error)
	Capacity() delivery.Capacity
}

var _ sessionRunner = (*delivery.Pusher)(nil)

// streamHandler takes sessions of leaders. who gives nil while there is nobody yet.
type streamHandler struct{ runner func() sessionRunner }

var _ http.Handler = streamHandler{}

// ServeHTTP implements http.Handler.
func (h streamHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	runner := h.runner()
	switch {
	case r.Method != http.MethodPost:
		http.Error(w, "use POST", http.StatusMethodNotAllowed)
		return
	case r.ProtoMajor < 2:
		http.Error(w, "the dispatch stream requires HTTP/2", http.StatusHTTPVersionNotSupported)
		return
	case runner == nil:
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel() // the sessions go on: their claims stand in the rows
	events := make(chan event, eventBuffer)
	go func() {
		defer cancel()
		readAssignments(ctx, r, runner, events)
	}()
	w.Header().Set("Content-Type", "application/jsonl")
	writeEvents(ctx, w, runner, events)
}

// readAssignments takes what comes down a line until it ends.
func readAssignments(ctx context.Context, r *http.Request, runner sessionRunner, events chan<- event) {
	var active atomic.Int64
	scanner := bufio.NewScanner(r.Body)
	scanner.Buffer(nil, maxMessageBytes)
	emit := func(e event) {
		select {
		case events <- e:
		case <-ctx.Done():
		}
	}
	for scanner.Scan() {
		var a assignment
		if err := json.Unmarshal(scanner.Bytes(), &a); err != nil || a.ID == 0 {
			return // not a leader that we understand: it hears so from the end of the line
		}
		if active.Load() >= maxAssigned {
			emit(event{ID: a.ID, Refused: "too many sessions on one dispatch stream", Full: true})
			continue
		}
		active.Add(1)
		go func() {
			defer active.Add(-1)
			report, err := runner.Serve(ctx, a.Assignment, func() { emit(event{ID: a.ID, Claimed: true}) })
			switch {
			case err == nil:
				emit(event{ID: a.ID, Ended: &report})
			case errors.Is(err, delivery.ErrNotStarted):
				emit(event{ID: a.ID, Refused: err.Error(), Full: mail.KindOf(err) == mail.Limit})
			}
		}()
	}
}

// writeEvents writes what is to be told, and every moment what the node can take: that is the
// line's sign of life as well.
func writeEvents(ctx context.Context, w http.ResponseWriter, runner sessionRunner, events <-chan event) {
	enc, rc := json.NewEncoder(w), http.NewResponseController(w)
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	sendCapacity := func() error {
		c := runner.Capacity()
		return enc.Encode(event{Capacity: &c})
	}
	err := sendCapacity()
	for err == nil {
		if err = rc.Flush(); err != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			err = sendCapacity()
		case e := <-events:
			err = enc.Encode(e)
			for n := len(events); n > 0 && err == nil; n-- { // they share a frame
				err = enc.Encode(<-events)
			}
		}
	}
}

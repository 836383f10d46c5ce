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

// pushPath is the RPC with which the leader assigns sessions to a node. It is a long-lived bidirectional stream of
// JSON lines: assignments in the request body and events in the response body. One RPC per session would not work,
// because a link between nodes limits concurrent RPCs, so proposals would wait behind hour-long sessions.
const pushPath = "/v1/push"

const (
	maxMessageBytes      = 16 << 10        // maximum size of an assignment or event
	heartbeatInterval    = time.Second     // time between capacity events
	eventBuffer          = 256             // events waiting to be written
	maxAssigned          = 20_000          // sessions per stream; the maximum of delivery.sessions
	streamIdleTimeout    = 5 * time.Second // a stream without events for this long is closed
	streamReconnectDelay = time.Second     // time between connection attempts
	memberPollInterval   = time.Second     // how often the list of peers is checked
	sendBuffer           = 256             // assignments waiting to be sent
)

// assignment is a message from the leader on a dispatch stream.
type assignment struct {
	ID uint64 `json:"id"`
	delivery.Assignment
}

// event is a message to the leader on a dispatch stream.
type event struct {
	ID       uint64             `json:"id,omitempty"` // the assignment's ID; 0 for a capacity event
	Capacity *delivery.Capacity `json:"capacity,omitempty"`
	Claimed  bool               `json:"claimed,omitempty"`
	Ended    *delivery.Report   `json:"ended,omitempty"`
	Refused  string             `json:"refused,omitempty"` // why no session was started
	Full     bool               `json:"full,omitempty"`    // the refusal was for lack of a free slot
}

// sessionRunner runs assigned delivery sessions.
type sessionRunner interface {
	Serve(ctx context.Context, a delivery.Assignment, onClaim func()) (delivery.Report, error)
	Capacity() delivery.Capacity
}

// streamHandler serves a leader's dispatch stream. runner returns nil while the node is starting.
type streamHandler struct{ runner func() sessionRunner }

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
	defer cancel() // the sessions continue, because their claims are in the replicated state
	events := make(chan event, eventBuffer)
	go func() {
		defer cancel()
		readAssignments(ctx, r, runner, events)
	}()
	w.Header().Set("Content-Type", "application/jsonl")
	writeEvents(ctx, w, runner, events)
}

// readAssignments starts a session for each assignment in the request body, until the body ends.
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
			return // malformed assignment; closing the stream reports the failure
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

// writeEvents writes events to the response. It also sends the node's capacity periodically, which serves as the
// heartbeat.
func writeEvents(ctx context.Context, w http.ResponseWriter, runner sessionRunner, events <-chan event) {
	enc, rc := json.NewEncoder(w), http.NewResponseController(w)
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	sendCapacity := func() error {
		c := runner.Capacity()
		return enc.Encode(event{Capacity: &c})
	}
	err := sendCapacity()
	for err == nil && rc.Flush() == nil {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			err = sendCapacity()
		case e := <-events:
			err = enc.Encode(e)
			for n := len(events); n > 0 && err == nil; n-- { // send waiting events in one frame
				err = enc.Encode(<-events)
			}
		}
	}
}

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
	lineBytes    = 16 << 10        // of one message on a push line
	lineTick     = time.Second     // between two messages about the node's capacity
	lineEvents   = 256             // that wait to be written
	maxAssigned  = 20_000          // sessions of one line: delivery.sessions may not be more
	lineSilence  = 5 * time.Second // a line of which nothing is heard is given up
	lineAgain    = time.Second     // between two tries to open one
	memberLook   = time.Second     // between two looks who is a member
	lineMessages = 256             // that wait to be sent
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

// assignee pushes what it is given.
type assignee interface {
	Serve(ctx context.Context, a delivery.Assignment, claimed func()) (delivery.Report, error)
	Capacity() delivery.Capacity
}

var _ assignee = (*delivery.Pusher)(nil)

// taker takes sessions of leaders. who gives nil while there is nobody yet.
type taker struct{ who func() assignee }

var _ http.Handler = taker{}

// ServeHTTP implements http.Handler.
func (t taker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	who := t.who()
	switch {
	case r.Method != http.MethodPost:
		http.Error(w, "use POST", http.StatusMethodNotAllowed)
		return
	case r.ProtoMajor < 2:
		http.Error(w, "the dispatch stream requires HTTP/2", http.StatusHTTPVersionNotSupported)
		return
	case who == nil:
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel() // the sessions go on: their claims stand in the rows
	events := make(chan event, lineEvents)
	go func() {
		defer cancel()
		hearAssignments(ctx, r, who, events)
	}()
	w.Header().Set("Content-Type", "application/jsonl")
	tell(ctx, w, who, events)
}

// hearAssignments takes what comes down a line until it ends.
func hearAssignments(ctx context.Context, r *http.Request, who assignee, events chan<- event) {
	var at atomic.Int64
	lines := bufio.NewScanner(r.Body)
	lines.Buffer(nil, lineBytes)
	up := func(e event) {
		select {
		case events <- e:
		case <-ctx.Done():
		}
	}
	for lines.Scan() {
		var a assignment
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil || a.ID == 0 {
			return // not a leader that we understand: it hears so from the end of the line
		}
		if at.Load() >= maxAssigned {
			up(event{ID: a.ID, Refused: "too many sessions on one dispatch stream", Full: true})
			continue
		}
		at.Add(1)
		go func() {
			defer at.Add(-1)
			report, err := who.Serve(ctx, a.Assignment, func() { up(event{ID: a.ID, Claimed: true}) })
			switch {
			case err == nil:
				up(event{ID: a.ID, Ended: &report})
			case errors.Is(err, delivery.ErrNotStarted):
				up(event{ID: a.ID, Refused: err.Error(), Full: mail.KindOf(err) == mail.Limit})
			}
		}()
	}
}

// tell writes what is to be told, and every moment what the node can take: that is the
// line's sign of life as well.
func tell(ctx context.Context, w http.ResponseWriter, who assignee, events <-chan event) {
	out, flush := json.NewEncoder(w), http.NewResponseController(w)
	tick := time.NewTicker(lineTick)
	defer tick.Stop()
	capacity := func() error {
		c := who.Capacity()
		return out.Encode(event{Capacity: &c})
	}
	err := capacity()
	for err == nil {
		if err = flush.Flush(); err != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			err = capacity()
		case e := <-events:
			err = out.Encode(e)
			for n := len(events); n > 0 && err == nil; n-- { // they share a frame
				err = out.Encode(<-events)
			}
		}
	}
}

package scanner

import (
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// An engine can fail at one message each time that it is sent: one that takes it too long, or
// makes it crash. Such a message would be deferred until its sender gives up. After maxTries
// failures it therefore counts as one that the engine cannot look at.
//
// While an engine fails at all messages, this one is not to blame. So a failure counts only if
// the engine has had an answer for somebody since the one before.
const (
	maxTries = 3
	maxTried = 1000           // messages that are remembered, for all engines together
	tryLife  = 24 * time.Hour // more than the time between two attempts of any sender
)

// memory knows at which messages engines have failed.
type memory struct {
	mu    sync.Mutex // guards tried
	tried map[trial]tries
}

type trial struct {
	engine string
	digest [sha256.Size]byte
}

type tries struct {
	count int
	last  time.Time // of the failure that counted last
}

// failed notes a failure and reports whether there are enough now. answered is when the engine
// last had an answer for anybody. The message is read for it.
func (y *memory) failed(engine string, m Message, answered, now time.Time) bool {
	digest, err := m.digest()
	if err != nil {
		return false
	}
	t := trial{engine, digest}
	y.mu.Lock()
	defer y.mu.Unlock()
	x, known := y.tried[t]
	if !known || now.Sub(x.last) > tryLife {
		x = tries{}
		y.makeRoom(now)
	}
	if x.count == 0 || answered.After(x.last) {
		x.count, x.last = x.count+1, now
	}
	y.tried[t] = x
	return x.count >= maxTries
}

// digest knows a message again when it is sent once more: some servers write their fields anew each
// time, and sign each attempt.
func (m Message) digest() ([sha256.Size]byte, error) {
	sum, h := sha256.New(), newHeader(m.read())
	for name, value, ok := h.next(); ok; name, value, ok = h.next() {
		if slices.Contains([]string{"from", "subject", "date", "message-id"}, strings.ToLower(name)) {
			fmt.Fprintf(sum, "%q", value)
		}
	}
	_, err := io.Copy(sum, h.body())
	return [sha256.Size]byte(sum.Sum(nil)), err
}

// makeRoom drops what is too old, or else the oldest.
func (y *memory) makeRoom(now time.Time) {
	if len(y.tried) < maxTried {
		return
	}
	var oldest trial
	for t, x := range y.tried {
		if now.Sub(x.last) > tryLife {
			delete(y.tried, t)
		} else if o, ok := y.tried[oldest]; !ok || x.last.Before(o.last) {
			oldest = t
		}
	}
	if len(y.tried) >= maxTried {
		delete(y.tried, oldest)
	}
}

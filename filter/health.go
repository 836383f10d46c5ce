package filter

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// While an engine is down without which mail must not pass, SMTP's one reply for all recipients
// would keep the mail of customers without the filter out, too. So those with it are put off one
// by one, when they are named, and the engine is tried with a message of our own until it works.
const (
	healthCheckInterval = 10 * time.Second
	healthCheckTimeout  = 10 * time.Second // without an answer, and it counts as down until there is one
	halfOpenInterval    = 10 * time.Minute // a real message, for the engine may fail at ours alone
	healthCheckMessage  = "From: <postmaster>\r\nTo: <postmaster>\r\nSubject: does the filter work?\r\n\r\n"
)

// scannerHealth is whether such an engine is down.
type scannerHealth struct {
	checkNeeded chan struct{} // 1 deep: one has failed at a message

	mu         sync.Mutex // guards the rest
	down       string     // its name; empty: all work
	generation int        // counts trials: what an older one says does not count
	halfOpenAt time.Time  // when a real message goes to it all the same
}

func newScannerHealth() *scannerHealth { return &scannerHealth{checkNeeded: make(chan struct{}, 1)} }

// requestCheck lets the engines be tried: it may be the message's fault.
func (h *scannerHealth) requestCheck() {
	select {
	case h.checkNeeded <- struct{}{}:
	default:
	}
}

// beginCheck gives a trial its number.
func (h *scannerHealth) beginCheck() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.generation++
	return h.generation
}

// recordCheck takes what a trial says: the engine that is down, or none. ended: it says no more.
func (h *scannerHealth) recordCheck(generation int, name string, final bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if generation != h.generation {
		return
	}
	if h.down == "" {
		h.halfOpenAt = time.Now().Add(halfOpenInterval)
	}
	if h.down = name; final {
		h.generation++
	}
}

// recordScan what has come of a real message.
func (h *scannerHealth) recordScan(r *scanner.Result) {
	switch {
	case isOutage(r):
		h.requestCheck()
	case r.Failure == "":
		h.markUp(r.Scanner)
	}
}

// markUp is said of an engine that has looked at a real message.
func (h *scannerHealth) markUp(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down == name {
		h.down = ""
		h.generation++
	}
}

// downScanner names the engine that is down; empty: none.
func (h *scannerHealth) downScanner() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.down
}

// blockingScanner is the same, but now and then it lets somebody through.
func (h *scannerHealth) blockingScanner(now time.Time) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down != "" && now.After(h.halfOpenAt) {
		h.halfOpenAt = now.Add(halfOpenInterval)
		return ""
	}
	return h.down
}

// monitorScanners tries the engines when one is suspected, and as long as one is down.
func (f *Filter) monitorScanners(ctx context.Context) error {
	for {
		var retry <-chan time.Time
		if f.health.downScanner() != "" {
			retry = time.After(healthCheckInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-f.health.checkNeeded:
		case <-retry:
			if f.health.downScanner() == "" { // a real message has gone through
				continue
			}
		}
		f.probeScanners(ctx)
	}
}

// probeScanners asks all engines about a message of ours. Each has as much time as for others: a slow one
// works.
func (f *Filter) probeScanners(ctx context.Context) {
	env := &scanner.Envelope{ID: "trial", Hostname: f.deps.Hostname, Helo: f.deps.Hostname, To: []mail.Address{mail.Address("postmaster@" + f.deps.Hostname)}}
	m := scanner.Message{Size: int64(len(healthCheckMessage)), Open: func() io.Reader { return strings.NewReader(healthCheckMessage) }}
	generation := f.health.beginCheck()
	for _, s := range f.scanners.Scanners() {
		timer := time.AfterFunc(healthCheckTimeout, func() {
			if s.IsRequired() {
				f.health.recordCheck(generation, s.Name(), false)
			}
		})
		r := f.runScanner(ctx, s, env, m)
		timer.Stop()
		if isOutage(&r) {
			f.health.recordCheck(generation, s.Name(), true)
			return
		}
	}
	f.health.recordCheck(generation, "", true)
}

// isOutage reports whether an engine that has to look at all mail did not do so. One that has too
// much to do works.
func isOutage(r *scanner.Result) bool {
	return r.Action == scanner.Defer && (r.Failure == scanner.Down || r.Failure == scanner.TimedOut || r.Failure == scanner.ProtocolError)
}

// checkScannerHealth puts a recipient off whose mail cannot be looked at now.
func (tx *Transaction) checkScannerHealth(_ context.Context, rcpt *recipient) error {
	if rcpt.rules == nil {
		return nil
	}
	now, name := time.Now(), tx.filter.health.downScanner()
	reply := mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "mail for <" + string(rcpt.addr) + "> cannot be checked now; try again later"}
	if tx.dryRun == nil {
		if tx.filter.deferred.take(tx.client.From, rcpt.addr, now) {
			return tx.reject("waiting", reply, "deferred again for this recipient so that other recipients are not delayed")
		}
		name = tx.filter.health.blockingScanner(now)
	}
	if name != "" {
		return tx.reject("engine_down", reply, "scanner unavailable: "+name)
	}
	return nil
}

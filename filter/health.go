package filter

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// Health checks of required scanners. SMTP has one reply for all recipients after DATA, so deferring there during
// an outage would also delay mail for unfiltered customers. Instead, filtered recipients are deferred at RCPT, and
// the scanner is probed with a test message until it recovers.
const (
	healthCheckInterval = 10 * time.Second
	healthCheckTimeout  = 10 * time.Second // a scanner is considered down from then until it answers
	halfOpenInterval    = 10 * time.Minute // how often real mail is let through, in case only the test message fails
	healthCheckMessage  = "From: <postmaster>\r\nTo: <postmaster>\r\nSubject: does the filter work?\r\n\r\n"
)

// scannerHealth is a circuit breaker that tracks whether a required scanner is down.
type scannerHealth struct {
	checkNeeded chan struct{} // capacity 1; signaled when a scan fails

	mu         sync.Mutex // guards the fields below
	down       string     // name of the scanner that is down; empty if all are up
	generation int        // identifies the current health check; results of older ones are ignored
	halfOpenAt time.Time  // when real mail is next let through despite the outage
}

func newScannerHealth() *scannerHealth { return &scannerHealth{checkNeeded: make(chan struct{}, 1)} }

// requestCheck triggers a health check. A failed scan alone does not prove an outage, because the message may have
// caused it.
func (h *scannerHealth) requestCheck() {
	select {
	case h.checkNeeded <- struct{}{}:
	default:
	}
}

// beginCheck starts a health check and returns its generation.
func (h *scannerHealth) beginCheck() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.generation++
	return h.generation
}

// recordCheck records a health check's result: the name of the scanner that is down, or "". If final is set, later
// results of the same check are ignored.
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

// recordScan updates the health state with the result of scanning a real message.
func (h *scannerHealth) recordScan(r *scanner.Result) {
	switch {
	case isOutage(r):
		h.requestCheck()
	case r.Failure == "":
		h.markUp(r.Scanner)
	}
}

// markUp records that the named scanner has successfully scanned a real message.
func (h *scannerHealth) markUp(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down == name {
		h.down = ""
		h.generation++
	}
}

// downScanner returns the name of the scanner that is down, or "".
func (h *scannerHealth) downScanner() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.down
}

// blockingScanner is like downScanner, but returns "" once per halfOpenInterval to let a message through.
func (h *scannerHealth) blockingScanner(now time.Time) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down != "" && now.After(h.halfOpenAt) {
		h.halfOpenAt = now.Add(halfOpenInterval)
		return ""
	}
	return h.down
}

// monitorScanners runs a health check on request, and repeats it while a scanner is down.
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
			if f.health.downScanner() == "" { // a real message has been scanned in the meantime
				continue
			}
		}
		f.probeScanners(ctx)
	}
}

// probeScanners sends the test message to each scanner. Each gets its normal timeout, so a slow scanner counts as
// up once it answers.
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

// isOutage reports whether r is the failure of a required scanner. Overload does not count as an outage.
func isOutage(r *scanner.Result) bool {
	return r.Action == scanner.Defer && (r.Failure == scanner.Down || r.Failure == scanner.TimedOut || r.Failure == scanner.ProtocolError)
}

// checkScannerHealth defers a filtered recipient while a required scanner is down, or if the recipient is in
// Filter.deferred.
func (tx *Transaction) checkScannerHealth(_ context.Context, rcpt *recipient) error {
	if rcpt.rules == nil {
		return nil
	}
	now, name := time.Now(), tx.filter.health.downScanner()
	reply := mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "mail for <" + string(rcpt.addr) + "> cannot be checked now; try again later"}
	if tx.dryRun == nil {
		if tx.filter.deferred.take(tx.client.From, rcpt.addr, now) {
			return tx.reject("waiting", policy.CauseTempFailure, reply, "deferred again for this recipient so that other recipients are not delayed")
		}
		name = tx.filter.health.blockingScanner(now)
	}
	if name != "" {
		return tx.reject("engine_down", policy.CauseTempFailure, reply, "scanner unavailable: "+name)
	}
	return nil
}

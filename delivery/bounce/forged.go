package bounce

import (
	"context"
	"slices"
	"sync"

	"bsmtpd/spool"
)

// Limits on the checks that run at once. The second leaves room for other domains while one has slow DNS.
const (
	maxChecks          = 128
	maxChecksPerDomain = 16
)

// senderChecks tracks which messages may cause a DSN because their sender is not known to be forged (guarantee R23).
// The checks run in the background, so that a domain with slow DNS delays only its own DSNs. Their results are not
// stored: after a restart or leader change, the DSNs are still pending and are checked again.
type senderChecks struct {
	goroutines sync.WaitGroup

	mu      sync.Mutex // guards the following fields
	running []messageKey
	passed  map[messageKey]bool // added or used since this scan began
	older   map[messageKey]bool // passed as it was before this scan
}

// beginScan drops the results that the previous scan has not used.
func (c *senderChecks) beginScan() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.older = c.passed
	c.passed = map[messageKey]bool{}
}

// split separates the groups that may be sent from those that have not passed a check.
func (c *senderChecks) split(groups []group) (passed, unchecked []group) {
	// Outbound mail is either submitted, or forwarded with a DSN only for an authenticated sender; see mail.Forwarding.
	isExempt := func(dsn spool.PendingDSN) bool { return dsn.Authenticated || dsn.Key.Queue.IsOutbound() }
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, dsns := range groups {
		switch key := dsns.key(); {
		case slices.ContainsFunc(dsns, isExempt):
			passed = append(passed, dsns)
		case c.passed[key] || c.older[key]:
			c.passed[key] = true
			passed = append(passed, dsns)
		default:
			unchecked = append(unchecked, dsns)
		}
	}
	return passed, unchecked
}

// begin records that a message's check is running. It returns false if it already is or has just passed, or if a limit
// has been reached.
func (c *senderChecks) begin(key messageKey) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	domain, inDomain := key.sender.from.Domain(), 0
	for _, other := range c.running {
		if other.sender.from.Domain() == domain {
			inDomain++
		}
	}
	isKnown := c.passed[key] || slices.Contains(c.running, key)
	if isKnown || len(c.running) >= maxChecks || inDomain >= maxChecksPerDomain {
		return false
	}
	c.running = append(c.running, key)
	return true
}

// end records the result of a check.
func (c *senderChecks) end(key messageKey, passed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = slices.DeleteFunc(c.running, func(other messageKey) bool { return other == key })
	if passed {
		c.passed[key] = true
	}
}

// checkSenders returns the groups that may be sent now, and starts the checks of the others. unsent is the number whose
// original is not available yet.
func (s *Service) checkSenders(ctx context.Context, groups []group, originals *originalLoader) (passed []group, unsent int) {
	if protocol, err := s.Protocol(); err != nil || protocol < spool.WithholdVersion {
		return groups, 0
	}
	passed, unchecked := s.checks.split(groups)
	for i, err := range originals.load(ctx, unchecked) {
		if err != nil {
			unsent++
			continue
		}
		key := unchecked[i].key()
		if !s.checks.begin(key) {
			continue // the end of a running check causes another scan
		}
		s.checks.goroutines.Go(func() {
			hasPassed, err := s.withholdIfForged(ctx, unchecked[i])
			s.checks.end(key, hasPassed)
			if err != nil {
				s.Log.Warn("cannot withhold the DSN for a forged sender; will retry", "error", err)
				return
			}
			s.Wake()
		})
	}
	return passed, unsent
}

// withholdIfForged checks the sender of a message, and withholds its pending DSNs if the sender is forged.
func (s *Service) withholdIfForged(ctx context.Context, dsns group) (passed bool, err error) {
	if !s.isForged(ctx, dsns[0]) {
		return true, nil
	}
	for _, dsn := range dsns {
		if err := s.drop(ctx, spool.WithholdDSN{Key: dsn.Key}, dsn.Key, discardForged, "the sender is forged"); err != nil {
			return false, err
		}
	}
	return false, nil
}

// isForged reports whether the sender of a message is known to be forged. A check that panics proves nothing.
func (s *Service) isForged(ctx context.Context, dsn spool.PendingDSN) bool {
	defer func() {
		if r := recover(); r != nil {
			s.logPanic("checking a sender", dsn.Key.ID, r)
		}
	}()
	original, err := s.Spool.OpenBody(dsn.Body)
	if err != nil {
		return false // compose reports the error
	}
	defer original.Close()
	return s.IsSenderForged(ctx, dsn.From, dsn.Arrived, original)
}

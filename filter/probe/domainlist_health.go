package probe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Run checks the health of each list at startup, hourly, and within a minute after a failed query, until ctx is done.
func (d *DomainLists) Run(ctx context.Context) error {
	for {
		var poll <-chan time.Time
		for _, l := range d.currentLists() {
			if l.takeCheck() {
				d.checkHealth(ctx, l)
			}
			poll = time.After(healthCheckRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-d.changed:
		case <-poll:
		}
	}
}

// scheduleCheck makes the next health check due after wait at the latest.
func (l *domainList) scheduleCheck(wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at := time.Now().Add(wait); at.Before(l.nextCheck) {
		l.nextCheck = at
	}
}

// takeCheck reports whether a health check is due, and if so schedules the next one.
func (l *domainList) takeCheck() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := !time.Now().Before(l.nextCheck)
	if due {
		l.nextCheck = time.Now().Add(healthCheckInterval)
	}
	return due
}

func (l *domainList) isBroken() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.broken
}

// checkHealth tests a list, records the result, and logs when the list is disabled or recovers. A list that does not
// answer is disabled too, so that it does not delay every message.
func (d *DomainLists) checkHealth(ctx context.Context, l *domainList) {
	testCtx, cancel := context.WithTimeout(ctx, 3*dnsblTimeout) // up to three queries
	defer cancel()
	err := l.checkUnlisted(testCtx, unlistedTestName)
	if err == nil {
		err = l.checkListed(testCtx)
	}
	if isNoResponse(err) {
		l.scheduleCheck(healthCheckRetry)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.Err() != nil || !slices.Contains(d.lists, l) { // SetConfig may have replaced the list
		return
	}
	l.mu.Lock()
	wasBroken := l.broken
	l.broken = err != nil
	l.mu.Unlock()
	if err == nil {
		d.disabled.WithLabelValues(l.Name).Set(0)
	} else {
		d.disabled.WithLabelValues(l.Name).Set(1)
	}
	switch {
	case err != nil && !wasBroken:
		d.log.Error("domain blocklist disabled until it passes its health check", "list", l.Name, "error", err)
	case err == nil && wasBroken:
		d.log.Info("domain blocklist recovered", "list", l.Name)
	}
}

var errListsEveryDomain = errors.New("the list matches every domain and may have shut down; if this persists, remove it from filter.lookups.dnsbl_domains")

// uncachedTestName returns a name that no list may contain. It changes every second, because the resolver may still
// have a negative answer for unlistedTestName when the list starts to match every domain.
func uncachedTestName() string { return fmt.Sprintf("%s-%d", unlistedTestName, time.Now().Unix()) }

// checkUnlisted returns an error if the list refuses queries or contains name, which no list may contain.
func (l *domainList) checkUnlisted(ctx context.Context, name string) error {
	_, exists, err := l.lookup(ctx, name)
	if err == nil && exists {
		return errListsEveryDomain
	}
	return err
}

// checkListed returns an error if a well-known list lacks its test entries. Many other lists have none.
func (l *domainList) checkListed(ctx context.Context) error {
	own := ownTestNames[l.Type]
	if own == "" {
		return nil
	}
	for _, name := range []string{own, listedTestName} {
		if _, exists, err := l.lookup(ctx, name); exists || err != nil {
			return err
		}
	}
	return fmt.Errorf("the test domain %s is not listed; check the zone and its key in filter.lookups.dnsbl_domains, and that the list accepts queries from your resolver", own)
}

package probe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Run checks the health of the lists at startup and then hourly, until ctx is done. A list that has shut down may
// match every address, which would reject all mail (RFC 5782 section 5).
func (d *DNSBL) Run(ctx context.Context) error {
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.changed:
		case <-t.C:
		}
		wait := healthCheckInterval
		if !d.checkHealth(ctx) {
			wait = healthCheckRetry
		}
		t.Reset(wait)
	}
}

// checkHealth checks all lists. It returns false if any did not answer, in which case it should be retried soon.
func (d *DNSBL) checkHealth(ctx context.Context) (allAnswered bool) {
	d.mu.Lock()
	lists := slices.Clone(d.lists)
	d.mu.Unlock()
	allAnswered = true
	for _, l := range lists {
		for family := range l.health {
			ctx, cancel := context.WithTimeout(ctx, dnsblTimeout)
			health, err := l.checkHealth(ctx, family)
			cancel()
			if isNoResponse(err) {
				allAnswered = false // keep the previous health
				continue
			}
			if err != nil && (&DomainListConfig{Zone: l.Zone}).listType() != typeGeneric {
				err = errListsDomains
			}
			d.setHealth(l, family, health, err)
		}
	}
	return allAnswered
}

var errListsDomains = errors.New("the list contains domains, not client addresses; move it to filter.lookups.dnsbl_domains")

var errListsEverything = errors.New("the list matches every address and may have shut down; if this persists, remove it from filter.lookups.dnsbl")

// checkHealth queries the list's test points for one address family. For listBroken, the error gives the reason.
func (l *blockList) checkHealth(ctx context.Context, family int) (listHealth, error) {
	points := testPoints[family == 1]
	unfiltered := l.withAllCodes()
	listed, err := unfiltered.isListed(ctx, points[0])
	if err == nil && listed {
		listed, err = unfiltered.isListed(ctx, points[1])
		if err == nil && listed {
			err = errListsEverything
		}
		if err == nil {
			return listHealthy, nil
		}
		if !isNoResponse(err) {
			err = fmt.Errorf("test query for %s, which must not be listed: %w", points[1], err)
		}
		return listBroken, err
	}
	switch {
	case err != nil:
		return listBroken, err
	case family == 1:
		return listUnsupported, nil
	}
	return listBroken, fmt.Errorf("the standard test address %s is not listed; check the zone name in filter.lookups.dnsbl, and that the list accepts queries from your resolver", points[0])
}

// setHealth records a list's health and logs when it is disabled or recovers.
func (d *DNSBL) setHealth(l *blockList, family int, health listHealth, err error) {
	d.mu.Lock()
	if !slices.Contains(d.lists, l) { // SetConfig has replaced the list
		d.mu.Unlock()
		return
	}
	old := l.health[family]
	l.health[family] = health
	disabled := 0.0
	if slices.Contains(l.health[:], listBroken) {
		disabled = 1
	}
	if old != health {
		d.clearCache() // also discards results from while it was broken
	}
	d.mu.Unlock()
	d.disabled.WithLabelValues(l.Name).Set(disabled)
	familyName := []string{"IPv4", "IPv6"}[family]
	switch {
	case old == health:
	case health == listBroken:
		d.log.Error("DNSBL disabled until it passes its hourly test", "list", l.Name, "addresses", familyName, "error", err)
	case old == listBroken:
		d.log.Info("DNSBL recovered", "list", l.Name, "addresses", familyName)
	}
}

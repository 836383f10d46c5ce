package probe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Run tests the lists now and each hour, until ctx ends. A list that has closed down may say of
// everybody that it has him, and all mail would be refused (RFC 5782 section 5).
func (b *BlockLists) Run(ctx context.Context) error {
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.changed:
		case <-t.C:
		}
		wait := testEvery
		if !b.test(ctx) {
			wait = retryAfter
		}
		t.Reset(wait)
	}
}

// test tests all lists; false: one has not answered, and is to be tried again soon.
func (b *BlockLists) test(ctx context.Context) (all bool) {
	b.mu.Lock()
	lists := slices.Clone(b.lists)
	b.mu.Unlock()
	all = true
	for _, l := range lists {
		for family := range l.state {
			ctx, cancel := context.WithTimeout(ctx, patience)
			now, err := l.test(ctx, family)
			cancel()
			if isSilence(err) {
				all = false // and it stays as it was
				continue
			}
			b.found(l, family, now, err)
		}
	}
	return all
}

var errEverything = errors.New("the list matches every address and may have shut down; if this persists, remove it from filter.ask.dnsbl")

// test says how a list is for one family; a broken one has an error that says why.
func (l *blockList) test(ctx context.Context, family int) (state, error) {
	points := testPoints[family == 1]
	any := l.any()
	there, err := any.has(ctx, points[0])
	if err == nil && there {
		there, err = any.has(ctx, points[1])
		if err == nil && there {
			err = errEverything
		}
		if err == nil {
			return works, nil
		}
		if !isSilence(err) {
			err = fmt.Errorf("test query for %s, which must not be listed: %w", points[1], err)
		}
		return broken, err
	}
	switch {
	case err != nil:
		return broken, err
	case family == 1:
		return absent, nil
	}
	return broken, fmt.Errorf("the standard test address %s is not listed; check the zone name in filter.ask.dnsbl, and that the list accepts queries from your resolver", points[0])
}

// found notes how a list is, and tells when that is new.
func (b *BlockLists) found(l *blockList, family int, now state, err error) {
	b.mu.Lock()
	if !slices.Contains(b.lists, l) { // the settings have changed
		b.mu.Unlock()
		return
	}
	was := l.state[family]
	l.state[family] = now
	off := 0.0
	if slices.Contains(l.state[:], broken) {
		off = 1
	}
	if was != now {
		b.forget() // what it said when it was broken, too
	}
	b.mu.Unlock()
	b.off.WithLabelValues(l.Name).Set(off)
	addresses := []string{"IPv4", "IPv6"}[family]
	switch {
	case was == now:
	case now == broken:
		b.log.Error("DNSBL disabled until it passes its hourly test", "list", l.Name, "addresses", addresses, "error", err)
	case was == broken:
		b.log.Info("DNSBL recovered", "list", l.Name, "addresses", addresses)
	}
}

package imap

import (
	"slices"
	"sync/atomic"
)

// Exports for tests that need a simulated network. They must be external tests because simtest imports this
// package.
const (
	LoginTimeout       = loginTimeout
	IdlePollInterval   = idlePollInterval
	MaxCommandBytes    = maxCommandBytes
	MaxLoginFailures   = maxLoginFailures
	MaxConcurrentScans = maxConcurrentScans
	MaxOrderingBytes   = maxOrderingBytes
	ReadTimeout        = readTimeout
	MaxBufferedBytes   = maxBufferedBytes
)

// ScanSlots returns the semaphore that limits concurrent message scans.
func (p *Protocol) ScanSlots() chan struct{} { return p.scanSlots }

// OrderingBytes returns the counter that MaxOrderingBytes limits.
func (p *Protocol) OrderingBytes() *atomic.Int64 { return &p.orderingBytes }

// SetHeaderCacheBytes replaces the header cache. No session may be open.
func (p *Protocol) SetHeaderCacheBytes(n int) { p.headers = newHeaderCache(n) }

// CachedUIDs returns the sorted UIDs in the header cache.
func (p *Protocol) CachedUIDs() (uids []int) {
	for key := range p.headers.All() {
		uids = append(uids, int(key.uid))
	}
	slices.Sort(uids)
	return uids
}

package monitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
)

const (
	dnsblInterval    = 15 * time.Minute
	dnsblTimeout     = 10 * time.Second
	delistCooldown   = 6 * time.Hour  // until an address that lists have let go is used again: many come back
	blockCooldown    = 24 * time.Hour // after a receiver has said that it takes nothing from it
	maxReasonBytes   = 500            // of a receiver that are kept
	maxNonPoolBlocks = 100            // addresses with a trouble that are not in the pool

	blocksFile         = "exits.json"
	maxBlocksFileBytes = 1 << 20
)

// blockState is what others hold against an address. It outlives a restart: the address would be used
// again at once, and people would be told once more.
type blockState struct {
	Blocklists    []string  `json:"lists,omitempty"`  // that have it now
	ListedAt      time.Time `json:"listed,omitzero"`  // since when one has it, or had it until not long ago
	DelistedAt    time.Time `json:"clean,omitzero"`   // since when none has it
	BlockedAt     time.Time `json:"blocked,omitzero"` // when a receiver last said that it takes nothing from it
	Reason        string    `json:"words,omitempty"`  // in which words
	NoticePending bool      `json:"untold,omitempty"` // the operator is to hear of it
}

func (b *blockState) fault() ippool.Fault {
	switch {
	case !b.BlockedAt.IsZero():
		return ippool.Blocked
	case !b.ListedAt.IsZero():
		return ippool.Blocklisted
	}
	return ippool.Clean
}

// reasons says it in words.
func (b *blockState) reasons() (out []string) {
	switch {
	case len(b.Blocklists) > 0:
		out = append(out, "listed on DNSBLs: "+strings.Join(b.Blocklists, ", "))
	case !b.ListedAt.IsZero():
		out = append(out, "listed on a DNSBL until "+formatTime(b.DelistedAt))
	}
	if !b.BlockedAt.IsZero() {
		out = append(out, fmt.Sprintf("blocked by a receiving server at %s: %s", formatTime(b.BlockedAt), b.Reason))
	}
	return out
}

func formatTime(at time.Time) string { return at.UTC().Format("2006-01-02 15:04 UTC") }

// updateListings takes what lists say now, and reports whether that is news.
func (b *blockState) updateListings(lists []string, now time.Time) bool {
	prev := *b
	b.Blocklists = lists
	switch {
	case len(lists) > 0:
		b.DelistedAt = time.Time{}
		if b.ListedAt.IsZero() {
			b.ListedAt, b.NoticePending = now, true
		}
	case b.ListedAt.IsZero():
	case b.DelistedAt.IsZero():
		b.DelistedAt = now
	case now.Sub(b.DelistedAt) >= delistCooldown:
		b.ListedAt, b.DelistedAt = time.Time{}, time.Time{}
	}
	return !slices.Equal(prev.Blocklists, b.Blocklists) || prev.ListedAt != b.ListedAt || prev.DelistedAt != b.DelistedAt
}

// checkBlocklists asks the block lists about an address.
func (m *Monitor) checkBlocklists(ctx context.Context, ip *sourceIP) {
	if time.Now().Before(ip.listsCheckedAt.Add(dnsblInterval)) {
		return
	}
	ip.listsCheckedAt = time.Now()
	lookupCtx, cancel := context.WithTimeout(ctx, dnsblTimeout)
	lists, complete := m.deps.Blocklists(lookupCtx, ip.Addr)
	cancel()
	if ctx.Err() != nil || !complete && len(lists) == 0 { // silence says nothing
		return
	}
	m.mu.Lock()
	b := m.blockStateOf(ip.Addr)
	prev := b.ListedAt
	changed := b.updateListings(lists, time.Now())
	m.dirty = m.dirty || changed
	m.mu.Unlock()
	switch {
	case prev.IsZero() && len(lists) > 0:
		m.deps.Log.Error("source IP is listed on a DNSBL and excluded while other addresses can handle the traffic; "+
			"identify the responsible sender, then request delisting", "address", ip.Addr, "lists", lists)
	case !prev.IsZero() && changed && b.ListedAt.IsZero():
		m.deps.Log.Info("source IP delisted and back in use", "address", ip.Addr)
	}
}

// RecordBlock hears that a receiver takes nothing from an address, whatever is sent. It never waits.
func (m *Monitor) RecordBlock(a netip.Addr, reason string) {
	a = a.Unmap().WithZone("")
	m.mu.Lock()
	b := m.blockStateOf(a)
	first := b.BlockedAt.IsZero()
	b.BlockedAt, b.Reason = time.Now(), reason[:min(len(reason), maxReasonBytes)]
	b.NoticePending, m.dirty = b.NoticePending || first, true
	m.updateFaults()
	m.mu.Unlock()
	if first {
		m.deps.Log.Error("source IP blocked by a receiving server; excluded for one day while other addresses can handle the traffic", "address", a, "words", reason)
	}
	m.signal()
}

// blockStateOf finds what is held against an address; k.mu is held.
func (m *Monitor) blockStateOf(a netip.Addr) *blockState {
	b := m.blocks[a]
	if b == nil {
		b = &blockState{}
		if len(m.blocks) < MaxPoolSize+maxNonPoolBlocks {
			m.blocks[a] = b
		}
	}
	return b
}

// prune forgets what is over.
func (m *Monitor) prune() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for a, b := range m.blocks {
		if !b.BlockedAt.IsZero() && time.Since(b.BlockedAt) >= blockCooldown {
			b.BlockedAt, b.Reason, m.dirty = time.Time{}, "", true
			m.deps.Log.Info("retrying previously blocked source IP", "address", a)
		}
		if b.fault() == ippool.Clean {
			delete(m.blocks, a)
		}
	}
}

// notifyOperator writes to the operator about each trouble that he has not heard of.
func (m *Monitor) notifyOperator(ctx context.Context) {
	for _, s := range m.allStatuses() {
		m.mu.Lock()
		b := m.blocks[s.Address]
		pending := b != nil && b.NoticePending
		m.mu.Unlock()
		if !pending {
			continue
		}
		err := m.deps.Notify(ctx, s)
		m.mu.Lock()
		first := err != nil && !m.notifyFailing
		if m.notifyFailing = err != nil; !m.notifyFailing {
			b.NoticePending, m.dirty = false, true
		}
		m.mu.Unlock()
		if first {
			m.deps.Log.Warn("cannot notify operator of blocked source IP; will retry", "address", s.Address, "error", err)
		}
	}
}

// save writes the troubles down, if they have changed.
func (m *Monitor) save() {
	m.mu.Lock()
	if !m.dirty {
		m.mu.Unlock()
		return
	}
	m.dirty = false
	data, err := json.Marshal(m.blocks)
	m.mu.Unlock()
	if err == nil {
		err = host.WriteFile(m.deps.Host.FS, m.statePath(), data)
	}
	if err != nil {
		m.deps.Log.Warn("cannot save blocked source IPs; after a restart they are used until the block is detected again", "file", m.statePath(), "error", err)
	}
}

// load reads what keep has written.
func (m *Monitor) load() {
	data, err := host.ReadFile(m.deps.Host.FS, m.statePath(), maxBlocksFileBytes)
	if err == nil {
		err = json.Unmarshal(data, &m.blocks)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.deps.Log.Warn("cannot load blocked source IPs; blocks will be detected again", "file", m.statePath(), "error", err)
	}
	for a, b := range m.blocks {
		if b == nil {
			delete(m.blocks, a)
		}
	}
	if m.blocks == nil {
		m.blocks = map[netip.Addr]*blockState{}
	}
}

func (m *Monitor) statePath() string { return m.deps.Host.FS.PathJoin(m.deps.Dir, blocksFile) }

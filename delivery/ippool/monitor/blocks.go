package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
)

const (
	dnsblInterval    = 15 * time.Minute
	dnsblTimeout     = 10 * time.Second
	delistCooldown   = 6 * time.Hour  // wait before reusing a delisted IP, because many are listed again
	blockCooldown    = 24 * time.Hour // how long an IP is excluded after a receiver has blocked it
	maxReasonBytes   = 500            // bytes of a receiver's reply that are stored
	maxNonPoolBlocks = 100            // allowance for blocked addresses that are not in the pool

	blocksFile         = "exits.json"
	maxBlocksFileBytes = 1 << 20
)

// blockState records the DNSBL listings and receiver blocks of an address. It is saved to disk, because a restart
// would otherwise put the address back in use and notify the operator again.
type blockState struct {
	Blocklists    []string  `json:"lists,omitempty"`  // DNSBLs that currently list the address
	ListedAt      time.Time `json:"listed,omitzero"`  // start of the listing; kept during delistCooldown
	DelistedAt    time.Time `json:"clean,omitzero"`   // when the last DNSBL removed the address
	BlockedAt     time.Time `json:"blocked,omitzero"` // when a receiver last reported blocking the address
	Reason        string    `json:"words,omitempty"`  // that receiver's reply
	NoticePending bool      `json:"untold,omitempty"` // the operator has yet to be notified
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

// reasons describes the listings and the block for the operator.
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

// updateListings records the DNSBLs that currently list the address.
func (b *blockState) updateListings(lists []string, now time.Time) {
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
}

// BlocklistFunc returns the DNSBLs that list an address. complete means that all DNSBLs responded.
type BlocklistFunc func(ctx context.Context, a netip.Addr) (lists []string, complete bool)

// lookup calls f with a timeout. A failed lookup does not prove delisting, so it is inconclusive.
func (f BlocklistFunc) lookup(ctx context.Context, a netip.Addr) (lists []string, isConclusive bool) {
	lookupCtx, cancel := context.WithTimeout(ctx, dnsblTimeout)
	defer cancel()
	lists, complete := f(lookupCtx, a)
	return lists, ctx.Err() == nil && (complete || len(lists) > 0)
}

// checkBlocklists queries the DNSBLs for an address, at most once per dnsblInterval.
func (m *Monitor) checkBlocklists(ctx context.Context, a netip.Addr) {
	if _, isRecent := m.listsCheckedAt[a]; isRecent {
		return
	}
	m.listsCheckedAt[a] = time.Now()
	lists, isConclusive := m.Blocklists.lookup(ctx, a)
	if !isConclusive {
		return
	}
	m.mu.Lock()
	b := m.blockStateOf(a)
	prev := b.ListedAt
	b.updateListings(lists, time.Now())
	m.mu.Unlock()
	switch {
	case prev.IsZero() && len(lists) > 0:
		m.Log.Error("source IP is listed on a DNSBL and excluded while other addresses can handle the traffic; "+
			"identify the responsible sender, then request delisting", "address", a, "lists", lists)
	case !prev.IsZero() && b.ListedAt.IsZero():
		m.Log.Info("source IP delisted and back in use", "address", a)
	}
}

// RecordBlock records that a receiver rejects all mail from an address. It never blocks.
func (m *Monitor) RecordBlock(a netip.Addr, reason string) {
	a = a.Unmap().WithZone("")
	m.mu.Lock()
	b := m.blockStateOf(a)
	first := b.BlockedAt.IsZero()
	b.BlockedAt, b.Reason = time.Now(), mail.Truncate(reason, maxReasonBytes)
	b.NoticePending = b.NoticePending || first
	m.mu.Unlock()
	if first {
		m.Log.Error("source IP blocked by a receiving server; excluded for one day while other addresses can handle the traffic", "address", a, "words", reason)
	}
	concurrent.Signal(m.wake)
}

// blockStateOf returns the state of an address, creating it if necessary. The caller must hold m.mu.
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

// prune clears expired receiver blocks and deletes the state of clean addresses.
func (m *Monitor) prune() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for a, b := range m.blocks {
		if !b.BlockedAt.IsZero() && time.Since(b.BlockedAt) >= blockCooldown {
			b.BlockedAt, b.Reason = time.Time{}, ""
			m.Log.Info("retrying previously blocked source IP", "address", a)
		}
		if b.fault() == ippool.Clean {
			delete(m.blocks, a)
		}
	}
}

// notifyOperator sends the pending notices about listed or blocked addresses.
func (m *Monitor) notifyOperator(ctx context.Context) {
	for _, s := range m.allStatuses() {
		m.mu.Lock()
		b := m.blocks[s.Address]
		pending := b != nil && b.NoticePending
		m.mu.Unlock()
		if !pending {
			continue
		}
		err := m.Notify(ctx, s)
		switch {
		case err == nil:
			m.mu.Lock()
			b.NoticePending = false
			m.mu.Unlock()
		case !m.notifyFailing:
			m.Log.Warn("cannot notify operator of blocked source IP; will retry", "address", s.Address, "error", err)
		}
		m.notifyFailing = err != nil
	}
}

// save writes m.blocks to disk if it has changed.
func (m *Monitor) save() {
	m.mu.Lock()
	data, err := json.Marshal(m.blocks)
	m.mu.Unlock()
	if string(data) == m.saved {
		return
	}
	m.saved = string(data)
	if err == nil {
		err = host.WriteFile(m.Host.FS, m.statePath(), data)
	}
	if err != nil {
		m.Log.Warn("cannot save blocked source IPs; after a restart they are used until the block is detected again", "file", m.statePath(), "error", err)
	}
}

// load reads the state that save has written.
func (m *Monitor) load() {
	data, err := host.ReadFile(m.Host.FS, m.statePath(), maxBlocksFileBytes)
	m.saved = cmp.Or(string(data), "{}")
	if err == nil {
		err = json.Unmarshal(data, &m.blocks)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Log.Warn("cannot load blocked source IPs; blocks will be detected again", "file", m.statePath(), "error", err)
	}
	maps.DeleteFunc(m.blocks, func(_ netip.Addr, b *blockState) bool { return b == nil })
	if m.blocks == nil {
		m.blocks = map[netip.Addr]*blockState{}
	}
}

func (m *Monitor) statePath() string { return m.Host.FS.PathJoin(m.Dir, blocksFile) }

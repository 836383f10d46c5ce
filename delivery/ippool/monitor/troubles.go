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
	listsEvery = 15 * time.Minute
	listsTime  = 10 * time.Second
	cleanFor   = 6 * time.Hour  // until an address that lists have let go is used again: many come back
	blockedFor = 24 * time.Hour // after a receiver has said that it takes nothing from it
	maxWords   = 500            // of a receiver that are kept
	maxOthers  = 100            // addresses with a trouble that are not in the pool

	troublesFile  = "exits.json"
	troublesBytes = 1 << 20
)

// trouble is what others hold against an address. It outlives a restart: the address would be used
// again at once, and people would be told once more.
type trouble struct {
	Lists   []string  `json:"lists,omitempty"`  // that have it now
	Listed  time.Time `json:"listed,omitzero"`  // since when one has it, or had it until not long ago
	Clean   time.Time `json:"clean,omitzero"`   // since when none has it
	Blocked time.Time `json:"blocked,omitzero"` // when a receiver last said that it takes nothing from it
	Words   string    `json:"words,omitempty"`  // in which words
	Untold  bool      `json:"untold,omitempty"` // the operator is to hear of it
}

func (t *trouble) fault() ippool.Fault {
	switch {
	case !t.Blocked.IsZero():
		return ippool.Blocked
	case !t.Listed.IsZero():
		return ippool.Listed
	}
	return ippool.Clean
}

// why says it in words.
func (t *trouble) why() (out []string) {
	switch {
	case len(t.Lists) > 0:
		out = append(out, "listed on DNSBLs: "+strings.Join(t.Lists, ", "))
	case !t.Listed.IsZero():
		out = append(out, "listed on a DNSBL until "+moment(t.Clean))
	}
	if !t.Blocked.IsZero() {
		out = append(out, fmt.Sprintf("blocked by a receiving server at %s: %s", moment(t.Blocked), t.Words))
	}
	return out
}

func moment(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// hears takes what lists say now, and reports whether that is news.
func (t *trouble) hears(lists []string, now time.Time) bool {
	was := *t
	t.Lists = lists
	switch {
	case len(lists) > 0:
		t.Clean = time.Time{}
		if t.Listed.IsZero() {
			t.Listed, t.Untold = now, true
		}
	case t.Listed.IsZero():
	case t.Clean.IsZero():
		t.Clean = now
	case now.Sub(t.Clean) >= cleanFor:
		t.Listed, t.Clean = time.Time{}, time.Time{}
	}
	return !slices.Equal(was.Lists, t.Lists) || was.Listed != t.Listed || was.Clean != t.Clean
}

// checkLists asks the block lists about an address.
func (k *Keeper) checkLists(ctx context.Context, e *exit) {
	if time.Now().Before(e.asked.Add(listsEvery)) {
		return
	}
	e.asked = time.Now()
	actx, cancel := context.WithTimeout(ctx, listsTime)
	lists, certain := k.deps.Lists(actx, e.Addr)
	cancel()
	if ctx.Err() != nil || !certain && len(lists) == 0 { // silence says nothing
		return
	}
	k.mu.Lock()
	t := k.troubleOf(e.Addr)
	was := t.Listed
	news := t.hears(lists, time.Now())
	k.unkept = k.unkept || news
	k.mu.Unlock()
	switch {
	case was.IsZero() && len(lists) > 0:
		k.deps.Log.Error("source IP is listed on a DNSBL and excluded while other addresses can handle the traffic; "+
			"identify the responsible sender, then request delisting", "address", e.Addr, "lists", lists)
	case !was.IsZero() && news && t.Listed.IsZero():
		k.deps.Log.Info("source IP delisted and back in use", "address", e.Addr)
	}
}

// Blocked hears that a receiver takes nothing from an address, whatever is sent. It never waits.
func (k *Keeper) Blocked(a netip.Addr, words string) {
	a = a.Unmap().WithZone("")
	k.mu.Lock()
	t := k.troubleOf(a)
	first := t.Blocked.IsZero()
	t.Blocked, t.Words = time.Now(), words[:min(len(words), maxWords)]
	t.Untold, k.unkept = t.Untold || first, true
	k.judge()
	k.mu.Unlock()
	if first {
		k.deps.Log.Error("source IP blocked by a receiving server; excluded for one day while other addresses can handle the traffic", "address", a, "words", words)
	}
	k.poke()
}

// troubleOf finds what is held against an address; k.mu is held.
func (k *Keeper) troubleOf(a netip.Addr) *trouble {
	t := k.troubles[a]
	if t == nil {
		t = &trouble{}
		if len(k.troubles) < MaxPool+maxOthers {
			k.troubles[a] = t
		}
	}
	return t
}

// tidy forgets what is over.
func (k *Keeper) tidy() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for a, t := range k.troubles {
		if !t.Blocked.IsZero() && time.Since(t.Blocked) >= blockedFor {
			t.Blocked, t.Words, k.unkept = time.Time{}, "", true
			k.deps.Log.Info("retrying previously blocked source IP", "address", a)
		}
		if t.fault() == ippool.Clean {
			delete(k.troubles, a)
		}
	}
}

// tell writes to the operator about each trouble that he has not heard of.
func (k *Keeper) tell(ctx context.Context) {
	for _, s := range k.status() {
		k.mu.Lock()
		t := k.troubles[s.Address]
		untold := t != nil && t.Untold
		k.mu.Unlock()
		if !untold {
			continue
		}
		err := k.deps.Tell(ctx, s)
		k.mu.Lock()
		first := err != nil && !k.mute
		if k.mute = err != nil; !k.mute {
			t.Untold, k.unkept = false, true
		}
		k.mu.Unlock()
		if first {
			k.deps.Log.Warn("cannot notify operator of blocked source IP; will retry", "address", s.Address, "error", err)
		}
	}
}

// keep writes the troubles down, if they have changed.
func (k *Keeper) keep() {
	k.mu.Lock()
	if !k.unkept {
		k.mu.Unlock()
		return
	}
	k.unkept = false
	b, err := json.Marshal(k.troubles)
	k.mu.Unlock()
	if err == nil {
		err = host.WriteFile(k.deps.Host.FS, k.file(), b)
	}
	if err != nil {
		k.deps.Log.Warn("cannot save blocked source IPs; after a restart they are used until the block is detected again", "file", k.file(), "error", err)
	}
}

// recall reads what keep has written.
func (k *Keeper) recall() {
	b, err := host.ReadFile(k.deps.Host.FS, k.file(), troublesBytes)
	if err == nil {
		err = json.Unmarshal(b, &k.troubles)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.deps.Log.Warn("cannot load blocked source IPs; blocks will be detected again", "file", k.file(), "error", err)
	}
	for a, t := range k.troubles {
		if t == nil {
			delete(k.troubles, a)
		}
	}
	if k.troubles == nil {
		k.troubles = map[netip.Addr]*trouble{}
	}
}

func (k *Keeper) file() string { return k.deps.Host.FS.PathJoin(k.deps.Dir, troublesFile) }

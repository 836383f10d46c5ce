package loginevents

import (
	"log/slog"
	"net/netip"
	"sync"
)

// maxNASNames bounds the access servers whose addresses are remembered.
const maxNASNames = 4096

// nasNameTracker finds access servers that share a NAS-Identifier: many makes leave the factory with one. The restart of one
// ends the sessions of all that have its name, and its customers are taken for two logins of one.
type nasNameTracker struct {
	log   *slog.Logger
	mu    sync.Mutex            // guards known
	addrs map[string]netip.Addr // the first address that had a name; invalid: it was told of
}

func (n *nasNameTracker) observe(name string, addr netip.Addr) {
	if name == "" || !addr.IsValid() {
		return
	}
	n.mu.Lock()
	first, known := n.addrs[name]
	conflict := known && first.IsValid() && first != addr
	switch {
	case conflict:
		n.addrs[name] = netip.Addr{}
	case !known:
		if n.addrs == nil || len(n.addrs) >= maxNASNames {
			n.addrs = map[string]netip.Addr{}
		}
		n.addrs[name] = addr
	}
	n.mu.Unlock()
	if conflict {
		n.log.Warn("two access servers share a name, so restarting one ends the sessions of both; give each a unique NAS-Identifier",
			"nas", name, "one", first.String(), "other", addr.String())
	}
}

package loginevents

import (
	"log/slog"
	"net/netip"
	"sync"
)

// maxNASNames limits the number of NAS identifiers that are tracked.
const maxNASNames = 4096

// nasNameTracker warns about access servers that share a NAS-Identifier, as is common with factory defaults.
// Restarting one of them ends the sessions of all, and their customers can be mistaken for duplicate logins.
type nasNameTracker struct {
	log   *slog.Logger
	mu    sync.Mutex            // guards addrs
	addrs map[string]netip.Addr // first address seen for each name; invalid once a conflict has been logged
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

package loginevents

import (
	"log/slog"
	"net/netip"
	"sync"
)

// maxNamesakes bounds the access servers whose addresses are remembered.
const maxNamesakes = 4096

// namesakes finds access servers that share a NAS-Identifier: many makes leave the factory with one. The restart of one
// ends the sessions of all that have its name, and its customers are taken for two logins of one.
type namesakes struct {
	log   *slog.Logger
	mu    sync.Mutex            // guards known
	known map[string]netip.Addr // the first address that had a name; invalid: it was told of
}

func (n *namesakes) hear(name string, at netip.Addr) {
	if name == "" || !at.IsValid() {
		return
	}
	n.mu.Lock()
	first, is := n.known[name]
	other := is && first.IsValid() && first != at
	switch {
	case other:
		n.known[name] = netip.Addr{}
	case !is:
		if n.known == nil || len(n.known) >= maxNamesakes {
			n.known = map[string]netip.Addr{}
		}
		n.known[name] = at
	}
	n.mu.Unlock()
	if other {
		n.log.Warn("two access servers share a name, so restarting one ends the sessions of both; give each a unique NAS-Identifier",
			"nas", name, "one", first.String(), "other", at.String())
	}
}

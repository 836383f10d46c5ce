package host

import (
	"slices"
	"strings"
)

// MultiResolver is an optional interface of a DNS whose name servers can be queried individually. Confirming an
// answer with a second server requires it, because a DNS returns the first answer that it gets.
type MultiResolver interface {
	Resolvers() []Resolver
}

// Resolver is a DNS that queries a single name server.
type Resolver struct {
	Address string
	DNS
}

var _ MultiResolver = (*resolver)(nil)

// Resolvers implements MultiResolver. Duplicate servers are merged. So are 127.0.0.1 and ::1 with the same port,
// the default for an empty resolv.conf. That Resolver tries both addresses, because the server may listen on only
// one.
func (r *resolver) Resolvers() (out []Resolver) {
	byDaemon := map[string]*resolver{}
	for _, server := range r.serverAddrs(r.files.config()) {
		daemon := strings.Replace(server, "[::1]:", "127.0.0.1:", 1)
		if byDaemon[daemon] == nil {
			byDaemon[daemon] = &resolver{cache: newDNSCache()}
			out = append(out, Resolver{server, byDaemon[daemon]})
		}
		if single := byDaemon[daemon]; !slices.Contains(single.servers, server) {
			single.servers = append(single.servers, server)
		}
	}
	return out
}

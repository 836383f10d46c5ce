package host

import (
	"slices"
	"strings"
)

// MultiResolver is what a DNS may know beside that: it stands for name servers that can be asked each by itself.
// Who wants a second opinion needs that, for a DNS is content with the first answer.
type MultiResolver interface {
	Resolvers() []Resolver
}

// Resolver is one name server.
type Resolver struct {
	Address string
	DNS
}

var _ MultiResolver = (*resolver)(nil)

// Resolvers implements Several. A server that is named twice is there once. So is one at 127.0.0.1 and ::1 with the
// same port, which is what an empty resolv.conf means; it is asked at both, for it may listen at one.
func (r *resolver) Resolvers() (out []Resolver) {
	byDaemon := map[string]*resolver{}
	for _, server := range r.serverAddrs(r.files.config()) {
		daemon := strings.Replace(server, "[::1]:", "127.0.0.1:", 1)
		if byDaemon[daemon] == nil {
			byDaemon[daemon] = &resolver{}
			out = append(out, Resolver{server, byDaemon[daemon]})
		}
		if single := byDaemon[daemon]; !slices.Contains(single.servers, server) {
			single.servers = append(single.servers, server)
		}
	}
	return out
}

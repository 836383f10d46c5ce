package host

import (
	"slices"
	"strings"
)

// Several is what a DNS may know beside that: it stands for name servers that can be asked each by itself.
// Who wants a second opinion needs that, for a DNS is content with the first answer.
type Several interface {
	Each() []Resolver
}

// Resolver is one name server.
type Resolver struct {
	Address string
	DNS
}

var _ Several = (*resolver)(nil)

// Each implements Several. A server that is named twice is there once. So is one at 127.0.0.1 and ::1 with the
// same port, which is what an empty resolv.conf means; it is asked at both, for it may listen at one.
func (r *resolver) Each() (out []Resolver) {
	known := map[string]*resolver{}
	for _, server := range r.at(r.files.config()) {
		daemon := strings.Replace(server, "[::1]:", "127.0.0.1:", 1)
		if known[daemon] == nil {
			known[daemon] = &resolver{}
			out = append(out, Resolver{server, known[daemon]})
		}
		if one := known[daemon]; !slices.Contains(one.servers, server) {
			one.servers = append(one.servers, server)
		}
	}
	return out
}

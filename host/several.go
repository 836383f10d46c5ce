package host

import "slices"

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

// Each implements Several. A server that is named twice is there once.
func (r *resolver) Each() (out []Resolver) {
	all := r.at(r.files.config())
	for i, server := range all {
		if !slices.Contains(all[:i], server) {
			out = append(out, Resolver{server, &resolver{servers: []string{server}}})
		}
	}
	return out
}

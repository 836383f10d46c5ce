package acme

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	acmeapi "github.com/mholt/acmez/v3/acme"
)

// noChallenge stands for the challenge type of an order that answers no challenge. Such an order succeeds if the
// domains of an external account were validated in advance (RFC 8555 section 7.4.1).
const noChallenge = "without a challenge"

// errNoListener reports that the CA was not contacted, because no challenge could be answered.
var errNoListener = errors.New("no order was placed")

// challengePorts has the port to which the CA connects, and the setting that opens it, by challenge type.
var challengePorts = map[string]struct{ port, key string }{
	http01:    {"80", "acme.listen"},
	tlsALPN01: {"443", "acme.listen_tls"},
}

// challengeAddrs returns the addresses on which this node answers a challenge type. Every address and port counts,
// because a port mapping or reverse proxy may lead to it.
func (m *Manager) challengeAddrs(kind string) []string {
	addrs := m.server.boundAddrs()[challengePorts[kind].key]
	if kind == tlsALPN01 {
		return slices.Concat(addrs, m.deps.TLSAddrs)
	}
	return addrs
}

// listening returns the challenge types for which this node has a listener.
func (m *Manager) listening() []string {
	return slices.DeleteFunc([]string{http01, tlsALPN01}, func(kind string) bool { return len(m.challengeAddrs(kind)) == 0 })
}

// usableChallenges returns the configured challenge types that need no listener or are among listening, and a message
// for each of the others. Ordering those would use up the CA's limit on failed validations.
func (m *Manager) usableChallenges(listening []string) (kinds, skipped []string) {
	for _, kind := range m.cfg.challengeTypes() {
		if p, needsPort := challengePorts[kind]; needsPort && !slices.Contains(listening, kind) {
			skipped = append(skipped, fmt.Sprintf("nothing listens for %s: to use it, set %s to a free address that receives port %s, and restart", kind, p.key, p.port))
		} else {
			kinds = append(kinds, kind)
		}
	}
	return kinds, skipped
}

// portAdvice returns a suffix for the error of a failed validation if this node does not listen on the port to which
// the CA connects, and "" otherwise.
func (m *Manager) portAdvice(kind string, err error) string {
	p, needsPort := challengePorts[kind]
	addrs := m.challengeAddrs(kind)
	problem, _ := errors.AsType[acmeapi.Problem](err)
	_, isValidation := problem.Resource.(acmeapi.Authorization)
	switch {
	case !needsPort || !isValidation || slices.ContainsFunc(addrs, func(a string) bool { return strings.HasSuffix(a, ":"+p.port) }):
		return ""
	case len(addrs) == 0:
		addrs = []string{"another node"}
	}
	return fmt.Sprintf("; port %s must be forwarded to %s, or else change %s or acme.challenges", p.port, strings.Join(addrs, " or "), p.key)
}

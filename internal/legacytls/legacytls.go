// Package legacytls enables and detects outdated TLS: versions 1.0 and 1.1, and the cipher suites that crypto/tls
// considers insecure, such as those without forward secrecy.
package legacytls

import (
	"crypto/tls"
	"slices"
	"strings"
)

// Allow returns a copy of a server configuration that also accepts outdated TLS, except for RC4 (RFC 7465).
// crypto/tls prefers its default versions and cipher suites, so modern clients negotiate the same as without it.
func Allow(c *tls.Config) *tls.Config {
	c = c.Clone()
	c.MinVersion, c.CipherSuites = tls.VersionTLS10, nil
	for _, s := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		if !strings.Contains(s.Name, "RC4") {
			c.CipherSuites = append(c.CipherSuites, s.ID)
		}
	}
	return c
}

// secureSuites holds the result of tls.CipherSuites, which allocates every element anew.
var secureSuites = tls.CipherSuites()

// InUse reports whether a completed handshake negotiated outdated TLS.
func InUse(state tls.ConnectionState) bool {
	return state.Version < tls.VersionTLS12 ||
		!slices.ContainsFunc(secureSuites, func(s *tls.CipherSuite) bool { return s.ID == state.CipherSuite })
}

package events

import "slices"

// CauseVersion is the protocol version that introduced Attempt.Cause.
const CauseVersion = 25

// Cause says why an attempt has failed. It is empty for a success, and in records from before CauseVersion.
type Cause string

// The causes. The values are stored and appear in the API, so they must not change.
const (
	CauseOther          Cause = "other"           // an error response, or a failure that has no cause of its own
	CauseAddressBlocked Cause = "address-blocked" // the endpoint's address is not public, or belongs to the provider
	CauseUnknownCA      Cause = "unknown-ca"      // the endpoint's certificate is not signed by a trusted CA
	CauseRefused        Cause = "refused"
	CauseNoName         Cause = "no-name"
	CauseDNS            Cause = "dns"
	CauseTimeout        Cause = "timeout"
	CauseUnreachable    Cause = "unreachable"
	CauseTLS            Cause = "tls"
	CauseLost           Cause = "lost"
)

// Causes lists all causes.
var Causes = []Cause{
	CauseOther, CauseAddressBlocked, CauseUnknownCA, CauseRefused, CauseNoName, CauseDNS, CauseTimeout, CauseUnreachable,
	CauseTLS, CauseLost,
}

// MinProtocol returns the protocol version that the command's fields need.
func (c RecordProgress) MinProtocol() int { return attemptsProtocol(c.Attempts...) }

// MinProtocol returns the protocol version that the command's fields need.
func (c RecordManualAttempt) MinProtocol() int { return attemptsProtocol(c.Attempt) }

func attemptsProtocol(attempts ...Attempt) int {
	if slices.ContainsFunc(attempts, func(a Attempt) bool { return a.Cause != "" }) {
		return CauseVersion
	}
	return 0
}

// WithoutCauses returns a copy of c that builds below CauseVersion can decode.
func WithoutCauses(c Command) Command {
	switch c := c.(type) {
	case RecordProgress:
		c.Attempts = slices.Clone(c.Attempts)
		for i := range c.Attempts {
			c.Attempts[i].Cause = ""
		}
		return c
	case RecordManualAttempt:
		c.Attempt.Cause = ""
		return c
	}
	return c
}

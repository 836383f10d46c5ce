package events

// Cause says why an attempt has failed. It is empty for a success, and in records from before protocol version 25.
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

package wire

// Failure classifies the text of a failed connection or delivery attempt. It is empty if the record has no cause.
type Failure string

// The values of Failure. Later releases may add more.
const (
	FailureDeferred    Failure = "deferred" // a 4xx reply
	FailureRejected    Failure = "rejected" // a 5xx reply
	FailureRefused     Failure = "refused"  // the connection was refused
	FailureNoName      Failure = "no-name"  // the host is not in DNS
	FailureDNS         Failure = "dns"
	FailureTimeout     Failure = "timeout"
	FailureUnreachable Failure = "unreachable"
	FailureTLS         Failure = "tls"
	FailureLost        Failure = "lost"
	FailureOther       Failure = "other"
)

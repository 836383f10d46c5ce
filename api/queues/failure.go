package queues

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
)

// FailureToWire returns the class of a failure. It is empty if no cause is recorded.
func FailureToWire(info fault.Info) wire.Failure {
	switch {
	case info.Cause == fault.None:
		return ""
	case info.IsGenerated():
		return wire.FailureOther
	case info.IsDeferral():
		return wire.FailureDeferred
	case info.IsRejection():
		return wire.FailureRejected
	case info.TimedOut && info.Cause != fault.DNS:
		return wire.FailureTimeout
	}
	switch info.Cause {
	case fault.Closed:
		return wire.FailureRefused
	case fault.NoName:
		return wire.FailureNoName
	case fault.DNS:
		return wire.FailureDNS
	case fault.Silent, fault.Unanswered:
		return wire.FailureTimeout
	case fault.Unreachable, fault.Reassigned:
		return wire.FailureUnreachable
	case fault.Lost, fault.Unconfirmed:
		return wire.FailureLost
	case fault.TLS, fault.TLSFailed, fault.NoStartTLS, fault.PlainPort, fault.TLSPort:
		return wire.FailureTLS
	case fault.PinMismatch, fault.Unverified, fault.CertUnknown, fault.CertRefused, fault.CertUsage:
		return wire.FailureTLS
	}
	return wire.FailureOther
}

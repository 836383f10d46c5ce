package queues

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
)

func TestFailureToWire(t *testing.T) {
	for info, want := range map[fault.Info]wire.Failure{
		{ReplyClass: 4}:                            "",
		{Cause: fault.Banner, ReplyClass: 5}:       wire.FailureRejected,
		{Cause: fault.DNS, TimedOut: true}:         wire.FailureDNS,
		{Cause: fault.Unreachable, TimedOut: true}: wire.FailureTimeout,
		{Cause: fault.Unanswered}:                  wire.FailureTimeout,
		{Cause: fault.Unconfirmed}:                 wire.FailureLost,
		{Cause: fault.NoName}:                      wire.FailureNoName,
		{Cause: fault.PinMismatch}:                 wire.FailureTLS,
		{Cause: 200}:                               wire.FailureOther,
	} {
		if got := FailureToWire(info); got != want {
			t.Errorf("%+v: got %q, want %q", info, got, want)
		}
	}
}

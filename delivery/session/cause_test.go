package session

import (
	"io"
	"os"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

func TestAServerCannotStandInForAnotherNode(t *testing.T) {
	for cause, want := range map[fault.Cause]bool{fault.AwaitsNode: true, fault.Other: false, fault.None: true} {
		r := spool.Recipient{LastReply: mail.Reply{Code: 451, Status: secondNodeStatus}, LastFault: cause}
		if awaitsOtherNode(r) != want {
			t.Errorf("cause %q: want %v", cause, want)
		}
	}
}

func TestACutOffMessageKeepsWhyItsSessionEnded(t *testing.T) {
	for err, want := range map[error][2]fault.Cause{
		io.EOF:                 {fault.Lost, fault.Unconfirmed},
		os.ErrDeadlineExceeded: {fault.Silent, fault.Unanswered},
	} {
		cause := lossFault(err).Cause
		got := [2]fault.Cause{cutOffCause(cause, false), cutOffCause(cause, true)}
		if got != want || got[0].IsUnconfirmed() || !got[1].IsUnconfirmed() {
			t.Errorf("%v: got %v, want %v", err, got, want)
		}
	}
}

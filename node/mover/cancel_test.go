package mover

import (
	"errors"
	"strings"
	"testing"

	"bsmtpd/account/move"
	"bsmtpd/mail"
)

const revokedText = "the destination no longer accepts mail for move m of account jansen"

func failedWith(code mail.Code, text string) error {
	return move.RequestFailed(mail.Fail(mail.Denied, text).WithCode(code))
}

func TestOnlyListedFailuresAllowReopening(t *testing.T) {
	_, proxyPage := move.DecodeReply([]byte("<html>"), "jansen")
	for err, isAllowed := range map[error]bool{
		proxyPage: true,
		move.RequestFailed(errors.New("connection refused")): true,
		failedWith(mail.CodeMoveUnknown, revokedText):        true,
		failedWith(mail.CodeMoveOnward, revokedText):         true,

		nil: false,
		failedWith(mail.CodeMoveRevoked, "this cluster does not know the move"): false,
		failedWith("unavailable", "this cluster does not know the move"):        false,
		failedWith("from-the-future", "reworded"):                               false,
	} {
		if refusal := checkReopening(&move.Outgoing{}, err); (refusal == nil) != isAllowed {
			t.Errorf("after %v (cause %d): %v", err, move.CauseOf(err), refusal)
		}
	}
}

func TestAdviceFollowsTheStoredCause(t *testing.T) {
	p := move.Progress{Problem: "destination: " + revokedText, ProblemCause: move.CauseLocal}
	if got := withAdvice(&move.Outgoing{}, p); got != p.Problem {
		t.Errorf("a local problem is shown as %q", got)
	}
	p = move.Progress{Problem: "reworded", ProblemCause: move.CauseRevoked}
	if got := withAdvice(&move.Outgoing{}, p); !strings.HasPrefix(got, `reworded; run "bsmtpd account move`) {
		t.Errorf("a revoked credential is shown as %q", got)
	}
}

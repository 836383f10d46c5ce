package move

import (
	"fmt"
	"testing"

	"bsmtpd/mail"
)

func TestCodeOfTheDestinationIsNotPassedOn(t *testing.T) {
	err := fmt.Errorf("probe: %w", RequestFailed(mail.Fail(mail.Denied, "reworded").WithCode(mail.CodeMoveRevoked)))
	if mail.CodeOf(err) != "" || mail.KindOf(err) != mail.Denied || CauseOf(err) != CauseRevoked {
		t.Errorf("code %q, kind %s, cause %d", mail.CodeOf(err), mail.KindOf(err), CauseOf(err))
	}
}

func TestLocalCodeIsNoStatementOfTheDestination(t *testing.T) {
	if cause := CauseOf(ErrRevoked(mail.Denied, Ref{})); cause != CauseLocal {
		t.Errorf("cause %d", cause)
	}
}

func TestDestinationStatesWhyItTakesNoMail(t *testing.T) {
	for err, want := range map[error]mail.Code{
		(&Incoming{Phase: Staging}).wrongPhase():  mail.CodeMoveNotOpened,
		(&Incoming{Phase: Canceled}).wrongPhase(): mail.CodeMoveNotOpened,
		(&Incoming{Phase: Opened}).wrongPhase():   "",
		ErrNoAccount("jansen"):                    mail.CodeMoveNoAccount,
	} {
		if got := mail.CodeOf(err); got != want {
			t.Errorf("%q has code %q, want %q", err, got, want)
		}
	}
}

func TestProblemsWithoutACause(t *testing.T) {
	for problem, want := range map[string]Cause{
		"":                                   0,
		"message 1: the body is unreadable":  CauseLocal,
		"destination: no answer within 30s":  CauseNoReply,
		"the destination has no account bob": CauseLost,

		"destination: move m of account bob is in phase staging at the destination":      CauseLost,
		"destination: the destination no longer accepts mail for move m of account bob":  CauseRevoked,
		"destination: the URL leads to another cluster (a) than when the move began (b)": CauseOtherCluster,
	} {
		if got := (Progress{Problem: problem}).Cause(); got != want {
			t.Errorf("%q has cause %d, want %d", problem, got, want)
		}
	}
}

func FuzzTextNeverOverridesACode(f *testing.F) {
	f.Add("denied", "the destination no longer accepts mail for move m")
	f.Add("", "this cluster does not know the move")
	f.Fuzz(func(t *testing.T, code, text string) {
		cause := RequestFailed(mail.Fail(mail.Denied, text).WithCode(mail.Code(code))).Cause
		withoutText := RequestFailed(mail.Fail(mail.Denied, "").WithCode(mail.Code(code))).Cause
		if !cause.IsRemote() {
			t.Errorf("cause %d", cause)
		}
		if cause != withoutText {
			t.Errorf("the text changes the cause from %d to %d", withoutText, cause)
		}
	})
}

package move

import (
	"errors"
	"fmt"

	"bsmtpd/mail"
)

// Cause is the reason why the source cannot continue a move or forward its mail.
type Cause uint8

// The causes. The values are stored and must not change. 0 means no problem, or a record without a Cause.
const (
	CauseLocal        Cause = 1 // a problem in this cluster
	CausePeer         Cause = 2 // the destination has replied with an error that says nothing about the account
	CauseNoReply      Cause = 3 // the destination is unreachable, or something else has replied in its place
	CauseRevoked      Cause = 4 // the destination serves the account, but has revoked the move's credential
	CauseLost         Cause = 5 // the destination lacks the move or the account, or has not opened the account
	CauseOnward       Cause = 6 // the account has moved on from the destination, which cannot confirm that it is intact
	CauseOtherCluster Cause = 7 // the URL leads to another cluster than when the move began
)

var causesByCode = map[mail.Code]Cause{
	mail.CodeMoveRevoked:      CauseRevoked,
	mail.CodeMoveUnknown:      CauseLost,
	mail.CodeMoveNotOpened:    CauseLost,
	mail.CodeMoveNoAccount:    CauseLost,
	mail.CodeMoveOnward:       CauseOnward,
	mail.CodeMoveOtherCluster: CauseOtherCluster,
}

// IsRemote reports whether the problem lies with the destination, or with the connection to it.
func (c Cause) IsRemote() bool { return c != 0 && c != CauseLocal }

// IsDisconnected reports whether the destination has stated that it accepts no mail for the move until an operator acts.
func (c Cause) IsDisconnected() bool { return c == CauseRevoked || c == CauseLost }

// AllowsReturn reports whether the source may delete its former account without the destination's confirmation, because
// the account is moving back. The cluster that sends it back has all its mail.
func (c Cause) AllowsReturn() bool { return c == CauseNoReply || c == CauseOnward }

// AllowsReopening reports whether an operator may force the source to serve an account again that has moved.
func (c Cause) AllowsReopening() bool { return c == CauseNoReply || c == CauseLost || c == CauseOnward }

// PeerError is a failure of the destination, or of the connection to it.
type PeerError struct {
	Cause Cause
	Err   error
}

// Error returns the text of Err, marked as the destination's.
func (e *PeerError) Error() string { return "destination: " + e.Err.Error() }

// Unwrap returns Err.
func (e *PeerError) Unwrap() error { return e.Err }

// RequestFailed returns the PeerError for a failed request to the destination. It keeps the kind and the text of err, but
// not the code, which this cluster's API would otherwise send as its own.
func RequestFailed(err error) *PeerError {
	code := mail.CodeOf(err)
	if code == "" {
		return &PeerError{Cause: CauseNoReply, Err: err}
	}
	cause, known := causesByCode[code]
	if !known {
		cause = CausePeer
	}
	return &PeerError{Cause: cause, Err: mail.Fail(mail.KindOf(err), err.Error())}
}

// CauseOf returns the Cause of a failure at the source, or 0 if err is nil. The code of an error that has arisen in this
// cluster does not count.
func CauseOf(err error) Cause {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[*PeerError](err); ok {
		return e.Cause
	}
	if errors.Is(err, errNoConfirmation) {
		return CauseNoReply
	}
	return CauseLocal
}

// Cause returns the cause of o.Problem, or 0 if there is no problem.
func (o *Outgoing) Cause() Cause {
	if o.ProblemCause != 0 {
		return o.ProblemCause
	}
	return legacyStoredCause(o.Problem)
}

// Cause returns the cause of p.Problem, or 0 if there is no problem.
func (p Progress) Cause() Cause {
	if p.ProblemCause != 0 {
		return p.ProblemCause
	}
	return legacyStoredCause(p.Problem)
}

// ErrNoAccount returns the error of a destination that lacks an account.
func ErrNoAccount(login mail.Login) error {
	return mail.Fail(mail.NotFound, "the destination has no account "+string(login)).WithCode(mail.CodeMoveNoAccount)
}

// ErrRevoked returns the error, of the given kind, of a destination that has revoked a move's credential.
func ErrRevoked(kind mail.Kind, ref Ref) error {
	text := fmt.Sprintf("the destination no longer accepts mail for move %s of account %s", ref.ID, ref.Login)
	return mail.Fail(kind, text).WithCode(mail.CodeMoveRevoked)
}

package mail

import "errors"

// Code identifies the cause of an Error more precisely than its Kind. The API sends it to clients, so the value and
// meaning of a released code never change.
type Code string

// The codes.
const (
	CodeMoveRevoked Code = "move-revoked"
)

// CodeOf returns the first Code in err's chain, or "" if there is none.
func CodeOf(err error) Code {
	for {
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return ""
		}
		if e.Code != "" {
			return e.Code
		}
		err = e.Err
	}
}

// WithCode sets the code of e and returns e.
func (e *Error) WithCode(code Code) *Error {
	e.Code = code
	return e
}

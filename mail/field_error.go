package mail

import (
	"errors"
	"fmt"
)

// FieldError attributes an error to one field of a request. It has no Kind of its own.
type FieldError struct {
	Field    string // the field's name in the API, such as "url"
	Value    string // the rejected part of the field, if the text quotes one
	Prefixed bool   // the text is "FIELD: REASON" rather than only the reason
	Err      error  // the reason
}

// Error returns the reason, after the field's name if Prefixed is set.
func (e *FieldError) Error() string {
	if e.Prefixed {
		return e.Field + ": " + e.Err.Error()
	}
	return e.Err.Error()
}

// Unwrap returns the reason.
func (e *FieldError) Unwrap() error { return e.Err }

// FieldErrorf returns a FieldError with the text "FIELD: REASON". It formats the reason as fmt.Errorf does.
func FieldErrorf(field, format string, args ...any) *FieldError {
	return &FieldError{Field: field, Prefixed: true, Err: fmt.Errorf(format, args...)}
}

// InvalidField returns an Invalid error whose cause is the result of FieldErrorf.
func InvalidField(field, format string, args ...any) *Error {
	return &Error{Kind: Invalid, Err: FieldErrorf(field, format, args...)}
}

// InField attributes err to a field without changing its text or kind. It returns nil if err is nil.
func InField(field string, err error) error {
	if err == nil {
		return nil
	}
	return &FieldError{Field: field, Err: err}
}

// FieldOf returns the field of the first FieldError in err's chain, or "" if there is none.
func FieldOf(err error) string {
	if e, ok := errors.AsType[*FieldError](err); ok {
		return e.Field
	}
	return ""
}

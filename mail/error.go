package mail

import (
	"errors"
	"fmt"
	"strings"
)

// Kind classifies an Error. Callers branch on the Kind and the Code; the error text is for humans.
type Kind uint8

// The kinds of failure.
const (
	Other       Kind = iota
	Invalid          // the input is wrong; the same call fails again
	NotFound         // no such account, domain, queue or message
	Exists           // the name is taken
	Conflict         // the object is in use, claimed or not empty
	OverQuota        // the account's quota is exhausted
	Limit            // a server or caller limit is reached; a later retry may succeed
	Unavailable      // commit timeout, no leader, or shutdown; retry later
	LowSpace         // free disk space is at its low watermark
	Denied           // not allowed for this caller
	Broken           // a stored record or a file is damaged
)

// ErrEnding is the cause of an Unavailable error during shutdown. Retrying in the same process will not succeed.
var ErrEnding = errors.New("the node is shutting down")

var kindNames = [...]string{"other", "invalid", "not-found", "exists", "conflict", "over-quota",
	"limit", "unavailable", "low-space", "denied", "broken"}

// String returns the name used for the kind in JSON.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return kindNames[Other]
}

// ParseKind parses the format of Kind.String. It returns Other for an unknown name.
func ParseKind(s string) Kind {
	for i, n := range kindNames {
		if n == s {
			return Kind(i)
		}
	}
	return Other
}

// Error describes a failure by its operation, kind, optional enhanced status code and cause.
type Error struct {
	Op     string // such as "quota.Charge"; may be empty
	Kind   Kind
	Status Status // if zero, the code that builds the reply derives it from Kind
	Err    error
	Code   Code // may be empty
}

var _ error = (*Error)(nil)

// Error returns the text of the cause, prefixed with the operation.
func (e *Error) Error() string {
	var b strings.Builder
	if e.Op != "" {
		b.WriteString(e.Op)
		b.WriteString(": ")
	}
	if e.Err != nil {
		b.WriteString(e.Err.Error())
	} else {
		b.WriteString(e.Kind.String())
	}
	return b.String()
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// KindOf returns the Kind of the first Error in err's chain. If there is none, it returns Broken if an error in the
// chain has a Damaged method, as kv.DamageError does, and Other otherwise.
func KindOf(err error) Kind {
	if err == nil { // avoids two allocations
		return Other
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	if isDamage(err) {
		return Broken
	}
	return Other
}

// isDamage reports whether err comes from a damaged file on this node.
func isDamage(err error) bool {
	var d interface{ Damaged() }
	return errors.As(err, &d)
}

// IsUndecodable reports whether err means that a record was read but cannot be decoded. Every replica has the same
// record, so a command may skip or replace it. A damaged file is not undecodable: it affects one node only, and its
// records must not be treated as absent.
func IsUndecodable(err error) bool { return KindOf(err) == Broken && !isDamage(err) }

// IgnoreUndecodable returns nil if IsUndecodable reports true for err, and otherwise err.
func IgnoreUndecodable(err error) error {
	if IsUndecodable(err) {
		return nil
	}
	return err
}

// Fail returns an Error with the given kind and text.
func Fail(kind Kind, text string) *Error { return &Error{Kind: kind, Err: errors.New(text)} }

// Failf is like Fail, with a text that is formatted as by fmt.Errorf.
func Failf(kind Kind, format string, args ...any) *Error {
	return &Error{Kind: kind, Err: fmt.Errorf(format, args...)}
}

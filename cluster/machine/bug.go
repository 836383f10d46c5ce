package machine

import (
	"errors"
	"fmt"
	"path"
	"runtime/debug"
	"strings"
	"syscall"

	"bsmtpd/internal/kv"
)

// BugError reports that applying a log entry has panicked, or has returned an error that neither the disk nor the age
// of the build explains. Every node with this build is likely to stop at that entry, at every start.
type BugError struct {
	Entry   uint64
	Command string // the name of the failing command; empty if the failure is outside the commands
	Place   int    // the command's position in the entry, from 0
	Stack   string // empty unless it was a panic
	Err     error
}

// Error names the entry and the command. It omits the stack trace.
func (e *BugError) Error() string {
	if e.Command == "" {
		return fmt.Sprintf("log entry %d: %s", e.Entry, e.Err)
	}
	return fmt.Sprintf("log entry %d, command %d (%s): %s", e.Entry, e.Place, e.Command, e.Err)
}

// Unwrap returns the underlying error.
func (e *BugError) Unwrap() error { return e.Err }

// applyError returns the error of Machine.Apply for a panic or, if panicked is nil, for err. running is the command at
// position place that was being applied, or nil. The caller must be the function that has recovered.
func applyError(index uint64, place int, running *Command, panicked any, err error) error {
	_, isIO := errors.AsType[syscall.Errno](err)
	if isIO || kv.IsDamage(err) || errors.Is(err, ErrBuildTooOld) {
		return fmt.Errorf("log entry %d: %w", index, err)
	}
	bug := &BugError{Entry: index, Place: place, Err: err}
	if running != nil {
		bug.Command = running.name()
	}
	if panicked != nil {
		bug.Err = fmt.Errorf("panic: %v", panicked)
		bug.Stack = string(debug.Stack())
	}
	return bug
}

// name returns the name of a known command's payload type, such as "spool.Suspend". It needs no quoting in a shell.
func (c *Command) name() string {
	if c.kind == kindDowngrade {
		return "downgrade"
	}
	name, typeArgument, _ := strings.Cut(commands[c.kind].payloadType.String(), "[")
	return name + strings.TrimRight(path.Ext(typeArgument), "]")
}

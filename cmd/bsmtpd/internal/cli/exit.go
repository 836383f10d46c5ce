package cli

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// The exit codes, which scripts depend on.
const (
	exitOK      = 0
	exitFailed  = 1
	exitUsage   = 2
	exitNoMatch = 3 // nothing matched, or the object does not exist

	ExitCannotStart = 2 // "spool verify": a server will refuse to start
)

// UsageError reports invalid flags or arguments.
type UsageError struct{ text string }

// Error returns the error message.
func (e *UsageError) Error() string { return e.text }

// Usagef returns a UsageError with a formatted message.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Sprintf(format, args...)} }

// ErrNoMatch is returned by a command that matched nothing and has already reported that. Finish does not print it.
var ErrNoMatch = errors.New("nothing matched")

// ExitError is an error that ends the program with a specific exit code.
type ExitError struct {
	Code int
	Err  error
}

// Error returns the message of the wrapped error.
func (e *ExitError) Error() string { return e.Err.Error() }
func (e *ExitError) Unwrap() error { return e.Err }

// exitCode returns the exit code for a command's error.
func (a *App) exitCode(err error) int {
	var usage *UsageError
	var exitErr *ExitError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &exitErr):
		return exitErr.Code
	case errors.As(err, &usage), !a.Started:
		return exitUsage
	case errors.Is(err, ErrNoMatch), mail.KindOf(err) == mail.NotFound:
		return exitNoMatch
	}
	return exitFailed
}

// Finish flushes the output, prints err with any advice, and returns the exit code.
func (a *App) Finish(err error) int {
	if ferr := a.Out.Flush(); err == nil && ferr != nil && !isBrokenPipe(ferr) {
		err = fmt.Errorf("write the output: %w", ferr)
	}
	a.printStaleness()
	if err != nil && !errors.Is(err, ErrNoMatch) {
		for line := range strings.SplitSeq(err.Error()+a.connectionHint(err), "\n") {
			// Some usage errors already begin with the command name.
			if !strings.HasPrefix(line, "bsmtpd ") { //textmatch: layout
				line = "bsmtpd: " + line
			}
			fmt.Fprintln(a.Err, idn.Display(output.Sanitize(line)))
		}
	}
	return a.exitCode(err)
}

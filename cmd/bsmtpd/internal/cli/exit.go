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
	exitNoMatch = 3 // nothing matched, or there is no such thing

	ExitCannotStart = 2 // "spool verify": a server will refuse to start
)

// UsageError is a mistake in how a command was called.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

func Usagef(format string, args ...any) error { return &UsageError{fmt.Sprintf(format, args...)} }

// ErrNoMatch ends a command whose search matched nothing, after it has said so.
var ErrNoMatch = errors.New("nothing matched")

// ExitError is an error that ends the program with a specific exit code.
type ExitError struct {
	Code int
	Err  error
}

func (e *ExitError) Error() string { return e.Err.Error() }
func (e *ExitError) Unwrap() error { return e.Err }

// exitCode says with which code a command ends.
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

// Finish writes what is left, says what went wrong and what to do about it, and
// gives the exit code.
func (a *App) Finish(err error) int {
	if ferr := a.Out.Flush(); err == nil && ferr != nil && !isBrokenPipe(ferr) {
		err = fmt.Errorf("write the output: %w", ferr)
	}
	a.printStaleness()
	if err != nil && !errors.Is(err, ErrNoMatch) {
		for line := range strings.SplitSeq(err.Error()+a.connectionHint(err), "\n") {
			if !strings.HasPrefix(line, "bsmtpd ") { // a mistake in the use of a command begins with its name
				line = "bsmtpd: " + line
			}
			fmt.Fprintln(a.Err, idn.Display(output.Sanitize(line)))
		}
	}
	return a.exitCode(err)
}

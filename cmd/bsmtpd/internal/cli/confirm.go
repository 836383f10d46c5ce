package cli

import (
	"bufio"
	"fmt"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/output"
)

const YesHelp = "do not ask for confirmation on a terminal"

// Confirm asks for confirmation. It returns false if a signal arrives first.
func (a *App) Confirm() bool {
	fmt.Fprint(a.Err, "Continue? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(a.In).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line == "y" || line == "yes"
	case <-a.Interrupted:
		fmt.Fprintln(a.Err)
		return false
	}
}

// ConfirmDestruction asks on a terminal before something irreplaceable is destroyed, and returns an error if the
// user declines. Without a terminal it does not ask, so that scripts keep working.
func (a *App) ConfirmDestruction(yes bool, format string, args ...any) error {
	if yes || !output.IsTerminal(a.In) {
		return nil
	}
	if a.Note("this permanently destroys "+format, args...); !a.Confirm() {
		return a.NoMatch("canceled")
	}
	return nil
}

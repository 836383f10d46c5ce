package main

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

const yesHelp = "do not ask for confirmation on a terminal"

// sure asks for confirmation. It returns false if a signal arrives first.
func (a *app) sure() bool {
	fmt.Fprint(a.err, "Continue? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(a.in).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line == "y" || line == "yes"
	case <-a.interrupted:
		fmt.Fprintln(a.err)
		return false
	}
}

// confirmDestruction asks on a terminal before something irreplaceable is destroyed, and returns an error if the
// user declines. Without a terminal it does not ask, so that scripts keep working.
func (a *app) confirmDestruction(yes bool, format string, args ...any) error {
	if yes || !isTerminal(a.in) {
		return nil
	}
	if a.note("this permanently destroys "+format, args...); !a.sure() {
		return a.nothing("canceled")
	}
	return nil
}

// removes reports whether an action moves messages to the trash.
func (v verb) removes() bool { return v.name == removeVerb.name || v == bounceVerb }

// confirmWithoutTrash asks on a terminal before an action removes messages that cannot be restored.
func (a *app) confirmWithoutTrash(c *cobra.Command, v verb, cl *client.Client, act wire.Action) error {
	if yes, _ := c.Flags().GetBool("yes"); yes || !v.removes() || act.DryRun || !isTerminal(a.in) {
		return nil
	}
	if sel, err := cl.Select(c.Context(), act); err != nil || sel.Kept > 0 {
		return nil // the action itself reports a failure
	}
	return a.confirmDestruction(false, "the selected messages, because spool.trash_life is 0")
}

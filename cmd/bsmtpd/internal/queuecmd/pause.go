package queuecmd

import (
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// pauseTableHelp refers to the manual's comparison of holds, suspensions and rules.
const pauseTableHelp = `For a comparison of holds, suspensions and rules, see "Ways to pause mail" in doc/howto/queue.md.`

// notePauseTable follows the confirmation of a hold or suspension, except with JSON output.
func notePauseTable(a *cli.App) {
	if !a.JSON() {
		a.Note("%s", pauseTableHelp)
	}
}

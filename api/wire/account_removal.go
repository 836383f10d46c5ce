package wire

import (
	"fmt"
	"strings"

	"bsmtpd/mail"
)

// AccountRemoval lists what prevents the removal of an account.
type AccountRemoval struct {
	Login     mail.Login        `json:"login"`
	Obstacles []RemovalObstacle `json:"obstacles" doc:"in the order in which to clear them; empty if the account can be removed"`
}

// RemovalObstacle is one reason why an account cannot be removed.
type RemovalObstacle struct {
	Kind    string `json:"kind" enum:"move,domains,queue,quarantine,mailbox,user-mailboxes"`
	Text    string `json:"text" doc:"the obstacle, and what the command does to mail"`
	Command string `json:"command" doc:"the command that clears the obstacle"`
}

// Refusal returns the text of the error for a refused removal. Each command has a line of its own.
func (r *AccountRemoval) Refusal() string {
	const advice = "Read what each command does, then run them in this order."
	lines := []string{fmt.Sprintf("account %s cannot be removed yet, and nothing was changed. %s", r.Login, advice)}
	for i, o := range r.Obstacles {
		lines = append(lines, fmt.Sprintf("%d. %s", i+1, o.Text), o.Command)
	}
	return strings.Join(lines, "\n")
}

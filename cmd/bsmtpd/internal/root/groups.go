package root

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// commandGroups lists the top-level commands by subject, in the order of "bsmtpd --help".
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Server and cluster", []string{"backup", "check-config", "cluster", "demo", "key", "objects", "quickstart", "serve", "spool"}},
	{"Accounts and domains", []string{"account", "dns", "domain", "forward", "migrate", "recipients", "usage", "user"}},
	{"Queues and delivery", []string{"delivery", "login", "mailbox", "mirror", "queue", "rule"}},
	{"Spam filtering", []string{"allow", "block", "dmarc", "filter", "quarantine"}},
	{"Outbound mail and abuse", []string{"dkim", "port25", "relay", "spf"}},
	{"Monitoring and troubleshooting", []string{"audit", "events", "find", "header", "history", "status", "top", "trace", "webhook"}},
	{otherCommands, []string{"version"}},
}

const otherCommands = "Other commands"

// groupCommands assigns the subcommands of root to commandGroups.
func groupCommands(root *cobra.Command) {
	for _, g := range commandGroups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, c := range root.Commands() {
			if slices.Contains(g.commands, c.Name()) {
				c.GroupID = g.title
			}
		}
	}
	root.SetHelpCommandGroupID(otherCommands)
	root.SetCompletionCommandGroupID(otherCommands)
}

// writeManualCommands writes the COMMANDS section of the manual page of c, if it has subcommands.
func writeManualCommands(w io.Writer, c *cobra.Command) {
	if !c.HasAvailableSubCommands() {
		return
	}
	list := func(groupID string) {
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() && sub.GroupID == groupID {
				fmt.Fprintf(w, ".TP\n.B %s\n%s\n", escapeRoff(sub.Name()), escapeRoff(sub.Short))
			}
		}
	}
	fmt.Fprintln(w, ".SH COMMANDS")
	list("")
	for _, g := range c.Groups() {
		fmt.Fprintf(w, ".SS %s\n", escapeRoff(strings.TrimSuffix(g.Title, ":")))
		list(g.ID)
	}
}

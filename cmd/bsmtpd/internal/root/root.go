package root

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/accountcmd"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/demo"
	"bsmtpd/cmd/bsmtpd/internal/filtercmd"
	"bsmtpd/cmd/bsmtpd/internal/monitorcmd"
	"bsmtpd/cmd/bsmtpd/internal/objectscmd"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/cmd/bsmtpd/internal/quickstart"
	"bsmtpd/cmd/bsmtpd/internal/relaycmd"
	"bsmtpd/cmd/bsmtpd/internal/servercmd"
)

// selectorFlags lists the flags that narrow what a command applies to, in every command that has them. --subject and
// --route are missing, because they are also settings, which an empty value clears.
var selectorFlags = []string{"account", "domain", "queue", "folder", "state", "rule", "held-for", "sender", "recipient",
	"sent-by", "client", "older", "newer", "since", "until", "larger", "smaller"}

// newRoot builds the command tree.
func newRoot(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:   "bsmtpd",
		Short: "Queue mail and deliver it as soon as the customer is online",
		Long: `bsmtpd is a store-and-forward mail server. It queues mail for customers who are not always
online and delivers it to their mail servers as soon as they connect.

"bsmtpd serve" runs the server. Most other commands connect to a running server through
admin.sock in its data directory, or over the network with --server and a token.

Exit codes: 0 success, 1 failure, 2 usage error, 3 no match.`,
		Example: `  bsmtpd serve
  bsmtpd account add jansen --address 192.0.2.10 --route mail.jansen.example
  bsmtpd domain add jansen.example --account jansen
  bsmtpd queue summary
  bsmtpd account explain jansen`,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(c *cobra.Command, _ []string) error {
			if err := cli.RejectEmptyFlags(c, selectorFlags...); err != nil {
				return err
			}
			if a.Output != "" && a.Output != "table" && a.Output != "json" && a.Output != "csv" {
				return cli.Usagef("-o %s: use table, json or csv", a.Output)
			}
			a.Started = true
			return nil
		},
	}
	root.Version = cli.Version()
	root.SetIn(a.In)
	root.SetOut(a.Out)
	root.SetErr(a.Err)
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return cli.Usagef("%s: %v; see \"%s --help\"", c.CommandPath(), err, c.CommandPath())
	})
	root.AddCommand(topLevelCommands(a)...)
	groupCommands(root)
	rejectUnknownCommands(root, a.Args)
	formatHelp(a, root)
	if slices.Contains(a.Args, cobra.ShellCompRequestCmd) || slices.Contains(a.Args, cobra.ShellCompNoDescRequestCmd) {
		registerCompletions(a, root) // only on request, because a server keeps the command tree in memory
	}
	return root
}

// topLevelCommands returns the direct subcommands of bsmtpd, with their global flags.
func topLevelCommands(a *cli.App) []*cobra.Command {
	clientCommands := []*cobra.Command{
		relaycmd.Port25Command(a),
		accountcmd.AccountCommand(a),
		monitorcmd.AuditCommand(a),
		filtercmd.AllowCommand(a),
		servercmd.BackupCommand(a),
		objectscmd.Command(a, servercmd.ObjectJobCommands(a)...),
		filtercmd.BlockCommand(a),
		queuecmd.DeliveryCommand(a),
		relaycmd.DKIMCommand(a),
		accountcmd.DNSCommand(a),
		accountcmd.DomainCommand(a),
		monitorcmd.EventsCommand(a),
		filtercmd.FilterCommand(a),
		filtercmd.DMARCCommand(a),
		monitorcmd.FindCommand(a),
		monitorcmd.HistoryCommand(a),
		monitorcmd.HeaderCommand(a),
		queuecmd.LoginCommand(a),
		queuecmd.MailboxCommand(a),
		accountcmd.MigrateCommand(a),
		queuecmd.MirrorCommand(a),
		filtercmd.QuarantineCommand(a),
		accountcmd.UserCommand(a),
		queuecmd.QueueCommand(a),
		accountcmd.RecipientsCommand(a),
		relaycmd.RelayCommand(a),
		queuecmd.RuleCommand(a),
		relaycmd.SPFCommand(a),
		accountcmd.ForwardCommand(a),
		monitorcmd.StatusCommand(a),
		monitorcmd.TopCommand(a),
		monitorcmd.TraceCommand(a),
		accountcmd.UsageCommand(a),
		monitorcmd.WebhookCommand(a),
	}
	for _, c := range clientCommands {
		a.AddDataFlag(c)
		a.AddServerFlags(c)
		a.AddOutputFlag(c)
	}
	cluster := servercmd.ClusterCommand(a)
	serve, check, spool := servercmd.ServeCommand(a), servercmd.CheckConfigCommand(a), servercmd.SpoolCommand(a)
	a.AddDataFlag(serve)
	for _, c := range []*cobra.Command{check, spool} {
		a.AddDataFlag(c)
		a.AddOutputFlag(c)
	}
	return append(clientCommands, serve, check, spool, cluster, quickstart.Command(a), servercmd.KeyCommand(a), demo.Command(a, Run), textsCommand(a), versionCommand(a))
}

// rejectUnknownCommands makes a missing or unknown subcommand a usage error at every level. By default, Cobra would
// print the help and report success. argv is the whole command line.
func rejectUnknownCommands(c *cobra.Command, argv []string) {
	for _, sub := range c.Commands() {
		rejectUnknownCommands(sub, argv)
	}
	if c.Runnable() || !c.HasSubCommands() {
		return
	}
	c.Args = cobra.ArbitraryArgs
	c.FParseErrWhitelist.UnknownFlags = true // report the unknown command, not its flags
	c.RunE = func(c *cobra.Command, args []string) error {
		if flag := firstUnknownFlag(c, argv); len(args) == 0 && flag != "" {
			return unknownFlagError(c, flag)
		}
		if len(args) == 0 {
			c.SetOut(c.ErrOrStderr())
			c.Help()
			return cli.Usagef("%sa command is required", errorPrefix(c))
		}
		text := fmt.Sprintf("%sunknown command %q", errorPrefix(c), args[0])
		if suggestion := suggestCommand(c, args[0]); suggestion != "" {
			return cli.Usagef("%s; did you mean %q?", text, suggestion)
		}
		return cli.Usagef("%s; see \"%s --help\"", text, c.CommandPath())
	}
}

func unknownFlagError(c *cobra.Command, flag string) error {
	text := fmt.Sprintf("%sunknown flag %s", errorPrefix(c), flag)
	if suggestion := flagSuggestions[flag]; suggestion != "" {
		return cli.Usagef("%s; did you mean \"bsmtpd %s\"?", text, suggestion)
	}
	return cli.Usagef("%s; see \"%s --help\"", text, c.CommandPath())
}

// errorPrefix returns the command path to put before an error message. It is empty for the root, because
// cli.App.Finish adds the program name.
func errorPrefix(c *cobra.Command) string {
	if !c.HasParent() {
		return ""
	}
	return c.CommandPath() + ": "
}

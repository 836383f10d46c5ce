package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/mail/idn"
)

// newRoot is the tree of commands: one constructor per noun, each in the file of
// its name.
func newRoot(a *app) *cobra.Command {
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
		PersistentPreRunE: func(*cobra.Command, []string) error {
			if a.output != "" && a.output != "table" && a.output != "json" && a.output != "csv" {
				return usagef("-o %s: use table, json or csv", a.output)
			}
			a.started = true
			return nil
		},
	}
	root.Version = version()
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return usagef("%s: %v; see \"%s --help\"", c.CommandPath(), err, c.CommandPath())
	})
	root.AddCommand(a.commands()...)
	groupCommands(root)
	addFormerNames(root)
	refuseStrangers(root, a.args)
	a.helpFits(root)
	a.completeAll(root)
	return root
}

// commands is what an operator can say.
func (a *app) commands() []*cobra.Command {
	asking := []*cobra.Command{
		accessCommand(a),
		accountCommand(a),
		auditCommand(a),
		listCommand(a, allowWords),
		listCommand(a, blockWords),
		deliveryCommand(a),
		dkimCommand(a),
		dnsCommand(a),
		domainCommand(a),
		eventsCommand(a),
		filterCommand(a),
		findCommand(a),
		historyCommand(a),
		headerCommand(a),
		loginCommand(a),
		mailboxCommand(a),
		mirrorCommand(a),
		quarantineCommand(a),
		personCommand(a),
		queueCommand(a),
		recipientsCommand(a),
		relayCommand(a),
		ruleCommand(a),
		spfCommand(a),
		forwardCommand(a),
		statusCommand(a),
		topCommand(a),
		traceCommand(a),
		usageCommand(a),
		webhookCommand(a),
	}
	for _, c := range asking {
		a.dataFlag(c)
		a.serverFlags(c)
		a.outputFlag(c)
	}
	together := clusterCommand(a)
	serve, check, spool := serveCommand(a), checkConfigCommand(a), spoolCommand(a)
	a.dataFlag(serve)
	for _, c := range []*cobra.Command{check, spool} {
		a.dataFlag(c)
		a.outputFlag(c)
	}
	return append(asking, serve, check, spool, together, keyCommand(a), demoCommand(a), textsCommand(a), versionCommand(a))
}

func (a *app) dataFlag(c *cobra.Command) {
	c.PersistentFlags().StringVar(&a.data, "data", "",
		"data directory of the local server (default $"+envData+" or $"+envDataDir+", then ./data, then the installed server's directory)")
}

// serverFlags are for commands that ask a running server.
func (a *app) serverFlags(c *cobra.Command) {
	f := c.PersistentFlags()
	f.StringVar(&a.server, "server", "", "API URL to use instead of the local socket (default $"+envServer+")")
	f.StringVar(&a.tokenFile, "token-file", "", "file containing the API token for --server (default: the token in $"+envToken+")")
	f.StringVar(&a.caFile, "ca", "", "PEM file of CA certificates to trust for an HTTPS --server (default: system CAs)")
	f.BoolVar(&a.stale, "stale", false, "read the node's local data even without quorum, and report how old it is")
	f.BoolVar(&a.plainToken, "plain-token", false, "allow sending the token to a remote host over unencrypted HTTP")
}

func (a *app) outputFlag(c *cobra.Command) {
	c.PersistentFlags().StringVarP(&a.output, "output", "o", "", "output format: table, json (JSON Lines) or csv")
}

// group is a command that only has others below it.
func group(use, short, long string, below ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Long: long}
	c.AddCommand(below...)
	return c
}

// refuseStrangers makes a word that is no command an error everywhere, where
// cobra would show the help and report success. said is the whole command line.
func refuseStrangers(c *cobra.Command, said []string) {
	for _, sub := range c.Commands() {
		refuseStrangers(sub, said)
	}
	if c.Runnable() || !c.HasSubCommands() {
		return
	}
	c.Args = cobra.ArbitraryArgs
	c.FParseErrWhitelist.UnknownFlags = true // they belong to the word that is no command
	c.RunE = func(c *cobra.Command, args []string) error {
		if flag := strangeFlag(c, said); len(args) == 0 && flag != "" {
			return noFlag(c, flag)
		}
		if len(args) == 0 {
			c.SetOut(c.ErrOrStderr())
			c.Help()
			return usagef("%sa command is required", place(c))
		}
		text := fmt.Sprintf("%sunknown command %q", place(c), args[0])
		if what := meant(c, args[0]); what != "" {
			return usagef("%s; did you mean %q?", text, what)
		}
		return usagef("%s; see \"%s --help\"", text, c.CommandPath())
	}
}

func noFlag(c *cobra.Command, flag string) error {
	text := fmt.Sprintf("%sunknown flag %s", place(c), flag)
	if what := flagHabits[flag]; what != "" {
		return usagef("%s; did you mean \"bsmtpd %s\"?", text, what)
	}
	return usagef("%s; see \"%s --help\"", text, c.CommandPath())
}

// place is the command that an error is about; the program's own name is written
// before every error.
func place(c *cobra.Command) string {
	if !c.HasParent() {
		return ""
	}
	return c.CommandPath() + ": "
}

// end writes what is left, says what went wrong and what to do about it, and
// gives the exit code.
func (a *app) end(err error) int {
	if ferr := a.out.Flush(); err == nil && ferr != nil && !quiet(ferr) {
		err = fmt.Errorf("write the output: %w", ferr)
	}
	a.tellAge()
	if err != nil && !errors.Is(err, errNothing) {
		for line := range strings.SplitSeq(err.Error()+a.hint(err), "\n") {
			if !strings.HasPrefix(line, "bsmtpd ") { // a mistake in the use of a command begins with its name
				line = "bsmtpd: " + line
			}
			fmt.Fprintln(a.err, idn.Show(harmless(line)))
		}
	}
	return a.exitCode(err)
}

// exactly checks the number of arguments; names says what they are.
func exactly(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return usagef("%s: missing argument %s; see \"%s --help\"", c.CommandPath(), names[len(args)], c.CommandPath())
		}
		if len(args) > len(names) {
			return usagef("%s: unexpected argument %q; see \"%s --help\"", c.CommandPath(), args[len(names)], c.CommandPath())
		}
		return nil
	}
}

// atLeast wants one or more arguments of a kind.
func atLeast(name string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return usagef("%s: missing argument %s; see \"%s --help\"", c.CommandPath(), name, c.CommandPath())
		}
		return nil
	}
}

// atMost wants the named arguments or fewer.
func atMost(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) > len(names) {
			return usagef("%s: unexpected argument %q; see \"%s --help\"", c.CommandPath(), args[len(names)], c.CommandPath())
		}
		return nil
	}
}

package servercmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node"
)

// downgradeLosses lists the data that a downgrade destroys, for the confirmation prompt.
const downgradeLosses = "the history, lists, classifier training, operator rules, passkeys, per-domain queue lifetimes, " +
	"mail that customers have deleted, and the DKIM keys and mirror copies kept for removed domains"

func clusterDowngrade(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "downgrade",
		Short: "Prepare the cluster for a downgrade to protocol version 1",
		Long: `Prepare all nodes for a downgrade to the release that predates the spam filter (protocol
version 1). Delivery continues, but each node defers new mail until it runs the older
build. Disable all mirrors first (see "bsmtpd mirror").

The cluster stops using newer features and converts its data to the older format. Bounced
and quarantined messages move to the trash, where they can be restored until they expire
(spool.trash_retention). The conversion destroys:

  - the mail history and some details of past logins
  - blocklists, allowlists, recipient lists and spam classifier training
  - operator rules ("bsmtpd rule"), passkeys and per-domain queue lifetimes
  - the data kept for restoring removed domains
  - recoverable copies of mail that customers have deleted

After this command, downgrade one node at a time: stop it, run "bsmtpd spool downgrade",
install the older build, start it, and wait until "bsmtpd cluster status" shows it as
ready. A standalone server needs only these steps, not this command.

To cancel the downgrade, restart all nodes with the current build. Destroyed data is not
restored.`,
		Example: "  bsmtpd cluster downgrade",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if err := a.ConfirmDestruction(yes, downgradeLosses); err != nil {
				return err
			}
			d, err := cl.Downgrade(c.Context())
			if err != nil {
				return err
			}
			return a.PrintResult(d, `the cluster is ready to downgrade, and defers new mail meanwhile; on each node in turn, stop the server, run "bsmtpd spool downgrade", install the older build and start it`)
		}),
	}
	c.Flags().BoolVar(&yes, "yes", false, cli.YesHelp)
	return c
}

func spoolDowngradeCommand(a *cli.App) *cobra.Command {
	var o offlineFlags
	var yes bool
	c := &cobra.Command{
		Use:   "downgrade",
		Short: "Downgrade a stopped server's data directory to protocol version 1",
		Long: `Convert a stopped server's data directory so that the release that predates the spam
filter (protocol version 1) can read it. Run this command with the current build, then
install the older one. No other release can be the target. See doc/howto/upgrade-older.md.

Accounts and mail are preserved, but bounced and quarantined messages move to the trash,
where they expire after spool.trash_retention. The conversion destroys data such as the message
history, blocklists, allowlists and operator rules. For the full list, see
"bsmtpd cluster downgrade --help".

In a cluster, run "bsmtpd cluster downgrade" first. If the directory cannot be converted
yet (for example, because it is encrypted), "bsmtpd spool downgrade" changes nothing and
explains what to do.

If the conversion is interrupted, run it again. The current build can also start from the
converted directory.`,
		Example: `  systemctl stop bsmtpd
  bsmtpd spool downgrade --config /etc/bsmtpd/bsmtpd.yaml`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			clearDefaultNodeName(o.file, conf)
			if err := a.ConfirmDestruction(yes, downgradeLosses); err != nil {
				return err
			}
			result, err := node.Downgrade(c.Context(), a.Host, conf.Node)
			if err != nil {
				return err
			}
			return a.PrintResult(result, "%s of node %s now uses data format %d; install and start the release that predates the spam filter", conf.Node.DataDir, result.Node, result.Format)
		},
	}
	o.addTo(c, a)
	c.Flags().BoolVar(&yes, "yes", false, cli.YesHelp)
	return c
}

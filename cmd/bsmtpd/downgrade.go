package main

import (
	"github.com/spf13/cobra"

	"bsmtpd/node"
)

// downgradeLosses is what a downgrade destroys.
const downgradeLosses = "the history, lists, classifier training, mail that customers have deleted, and the DKIM keys and mirror copies kept for removed domains"

func clusterDowngrade(a *app) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "downgrade",
		Short: "prepare all nodes to go back to the release before the filter",
		Long: `Prepare all nodes to go back to the release before the filter. Mail goes on. The cluster
does only what that release knows, and what only later ones read is written as that one has
it: who was online before matters less, and mail that was returned or is in quarantine looks
like mail that was removed. The history, lists, what the filter has learned, mail that
customers have deleted and the data kept for removed domains are destroyed.
Mirrors have to be switched off first.

Then take one node after the other: stop it, "bsmtpd spool downgrade", install the older
build, start it, and wait until "bsmtpd cluster status" shows it ready. If all nodes are
started with this build again instead, the downgrade ends, but what it has deleted stays deleted.

A server that is alone needs only the second part.`,
		Example: "  bsmtpd cluster downgrade",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := a.confirmDestruction(yes, downgradeLosses); err != nil {
				return err
			}
			d, err := cl.Downgrade(c.Context())
			if err != nil {
				return err
			}
			return a.say(d, `the nodes can go back, one after the other: stop it, "bsmtpd spool downgrade", install the older build, start it`)
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, yesHelp)
	return c
}

func spoolDowngradeCommand(a *app) *cobra.Command {
	var o offline
	var yes bool
	c := &cobra.Command{
		Use:   "downgrade",
		Short: "bring a stopped server's data directory to the form of the release before the filter",
		Long: `Bring the data directory of a stopped server to the form of the release before the filter,
so that its build starts on it, with all accounts and all mail that is there. Run it with
this build, then install the older one. Mail in quarantine is removed. The history, mail that
customers have deleted and the data kept for removed domains are destroyed. Rollback to a
later release is possible only until the last node is upgraded: see "Upgrade" in doc/operations.md.

A node of several is prepared first: "bsmtpd cluster downgrade". If the directory still
holds what the older build does not read, nothing is changed, and it is said what to do.
What was interrupted is done by running it again; this build starts on the directory, too.`,
		Example: `  systemctl stop bsmtpd
  bsmtpd spool downgrade --config /etc/bsmtpd/bsmtpd.yaml`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			conf, err := o.load(a)
			if err != nil {
				return err
			}
			anyNode(o.file, conf)
			if err := a.confirmDestruction(yes, downgradeLosses); err != nil {
				return err
			}
			done, err := node.Downgrade(c.Context(), a.host, conf.Node)
			if err != nil {
				return err
			}
			return a.say(done, "%s of node %s has form %d: install the release before the filter, and start it", conf.Node.DataDir, done.Node, done.Form)
		},
	}
	o.add(c, a)
	c.Flags().BoolVar(&yes, "yes", false, yesHelp)
	return c
}

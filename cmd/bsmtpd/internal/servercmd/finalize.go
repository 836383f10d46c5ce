package servercmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func clusterFinalize(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "finalize",
		Short: "Finalize an upgrade, which enables new features and prevents a rollback",
		Long: `Finalize the upgrade of a standalone server or a cluster.

After an upgrade from the previous release, the data keeps that release's format, so you
can install it again without losing mail. Finalizing enables the new features. From then
on, the previous release refuses the data directory and new backups.

All nodes must be running this release, and no account may be moving between clusters.
Without this command, the upgrade is finalized once all nodes have run this release for
node.rollback_window (seven days). "bsmtpd status" shows that time.`,
		Example: "  bsmtpd cluster finalize",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.Cluster(c.Context())
			if err != nil {
				return err
			}
			if s.Rollback != nil {
				if err := a.ConfirmDestruction(yes, "the ability to roll back to the previous release"); err != nil {
					return err
				}
			}
			f, err := cl.Finalize(c.Context())
			if err != nil {
				return err
			}
			if !f.Changed {
				return a.PrintResult(f, "there is nothing to finalize; protocol version %d is in use", f.Protocol)
			}
			return a.PrintResult(f, "the upgrade is finalized; protocol version %d is in use", f.Protocol)
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}

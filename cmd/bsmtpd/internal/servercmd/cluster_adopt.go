package servercmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func clusterAdopt(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "adopt",
		Short: "Make this cluster the owner of its backups, moves and objects",
		Long: `Make this cluster the owner of its backups, account moves and object store. Of two servers
that started from the same data directory, only the owner backs up, prunes, moves accounts
and writes objects. A rescued or salvaged cluster needs this command for the object store.
"bsmtpd status" says when it is needed.

Never run it on a clone. The other server stops making backups, and the new owner
deletes objects that only the other server needs. Its backups are kept.`,
		Example: "  bsmtpd cluster adopt",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.Objects(c.Context())
			if err != nil {
				return err
			}
			if s.Location != "" {
				if err := a.ConfirmDestruction(yes, "the mail of any other cluster that still uses %s", output.Sanitize(s.Location)); err != nil {
					return err
				}
			}
			adoption, err := cl.AdoptCluster(c.Context())
			if err != nil {
				return err
			}
			defer a.Warn(adoption.Warnings...)
			next := "bsmtpd backup create"
			if s.Location != "" {
				next = `bsmtpd objects repair" and "` + next
			}
			return a.PrintResult(adoption, `cluster %s on this server is now the owner; stop any other copy, and run "%s"`, output.Sanitize(adoption.Cluster), next)
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}

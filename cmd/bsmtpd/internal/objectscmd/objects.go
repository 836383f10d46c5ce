// Package objectscmd implements "bsmtpd objects", the commands for object storage.
package objectscmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// Command returns the "bsmtpd objects" command. jobs are its subcommands that run as backup jobs.
func Command(a *cli.App, jobs ...*cobra.Command) *cobra.Command {
	commands := []*cobra.Command{status(a), enable(a), compact(a), drain(a), disable(a), adopt(a)}
	commands = append(commands, jobs...)
	for _, c := range commands {
		a.AddDataFlag(c)
		a.AddServerFlags(c)
		a.AddOutputFlag(c)
	}
	return cli.Group("objects", "Keep old mail in an S3-compatible object store",
		`Keep the bodies of old mail in an S3-compatible object store, so that the cluster can hold
more mail than a node's disk. Set objects.endpoint, objects.bucket and the credentials on
every node, and then run "bsmtpd objects enable".`, commands...)
}

func enable(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "enable",
		Short: "Check the configured store and start moving old mail to it",
		Long: `Check that every node can reach the configured store, claim its prefix for this cluster,
and start uploading the bodies that are older than objects.move_after. The prefix must be
empty. Mail keeps flowing. This command also ends a drain.

After an upload the nodes delete their copies, so the store must be as durable as your
mail needs to be.`,
		Example: "  bsmtpd objects enable",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.EnableObjects(c.Context())
			if err != nil {
				return err
			}
			return a.PrintResult(s, `object storage is enabled at %s; "bsmtpd objects status" shows the progress`, output.Sanitize(s.Location))
		}),
	}
}

func disable(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "disable",
		Short: "Stop using a drained store",
		Long: `Stop using the object store, and delete the cluster's remaining objects. This fails while
any mail is only in the store, so run "bsmtpd objects drain" first.`,
		Example: "  bsmtpd objects drain && bsmtpd objects disable",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.DisableObjects(c.Context())
			if err != nil {
				return err
			}
			if s.Configured != "" && len(s.Nodes) > 0 && s.Nodes[0].Error != "" { // the server has checked that the store is unused
				a.Note("objects may remain in %s, because only a server that can prove its ownership deletes them", output.Sanitize(s.Configured))
			}
			return a.PrintResult(s, "object storage is disabled, and all mail is on the nodes; you can remove the objects settings")
		}),
	}
}

func adopt(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "adopt",
		Short: "Take over the store after a rescue or salvage",
		Long: `Do the same as "bsmtpd cluster adopt", but fail unless the object store is taken over.

Never run it on a clone. The owner deletes the objects that it no longer needs, which
would destroy mail of the original cluster.`,
		Example: "  bsmtpd objects adopt",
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
			if s, err = cl.AdoptObjects(c.Context()); err != nil {
				return err
			}
			return a.PrintResult(s, `this cluster now owns %s; run "bsmtpd objects repair" to check that no object is missing`, output.Sanitize(s.Location))
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}

package objectscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
)

const (
	noWaitUsage = "return at once instead of showing the progress"

	// The interval between status requests doubles from the first value to the second.
	firstPollInterval = 50 * time.Millisecond
	maxPollInterval   = 2 * time.Second
)

func drain(a *cli.App) *cobra.Command {
	var force, noWait bool
	c := &cobra.Command{
		Use:   "drain",
		Short: "Move all mail from the store back to the nodes",
		Long: `Stop uploading, and copy all mail from the object store back to every node's disk. The
drain runs in the cluster, so it continues if you interrupt this command or restart a node.
It pauses while a disk is nearly full. "bsmtpd objects enable" cancels it.`,
		Example: "  bsmtpd objects drain && bsmtpd objects disable",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.DrainObjects(c.Context(), wire.DrainObjects{Force: force})
			if err != nil {
				return err
			}
			if noWait {
				return a.PrintResult(s, `draining %s; "bsmtpd objects status" shows the progress`, output.Size(s.RemoteBytes))
			}
			meter := a.Meter("draining")
			s, err = poll(c.Context(), a, cl, s, func(s wire.ObjectStore) bool {
				meter.Show(drained(s), s.DrainBytes)
				return s.Mode != wire.ObjectsDraining || s.RemoteChunks <= int64(s.UnreadableChunks)
			})
			meter.Stop()
			switch {
			case err != nil:
				return err
			case s.Mode == wire.ObjectsOn:
				return errors.New("the drain was canceled, because object storage was enabled again")
			case s.RemoteChunks > 0:
				return fmt.Errorf(`%s of mail cannot be read from the store; run "bsmtpd objects repair"; lost mail in the trash stays in the store until it expires or is purged`, output.Size(s.RemoteBytes))
			}
			return a.PrintResult(s, `all mail is on the nodes; run "bsmtpd objects disable" to finish`)
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "start even if the mail does not fit on every node's disk")
	c.Flags().BoolVar(&noWait, "no-wait", false, noWaitUsage)
	return c
}

func compact(a *cli.App) *cobra.Command {
	var noWait bool
	c := &cobra.Command{
		Use:   "compact",
		Short: "Free the space of deleted mail now",
		Long: `Rewrite the objects that hold much deleted mail, and delete the old ones. The cluster also
does this by itself, more slowly. The compaction continues if you interrupt this command.

This also works in a full store. Mail that cannot be rewritten then moves to the nodes, and
is uploaded again later. Never run it on a copy of a server while the store is full.`,
		Example: "  bsmtpd objects compact",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.CompactObjects(c.Context())
			if err != nil {
				return err
			}
			if noWait {
				return a.PrintResult(s, `compacting; "bsmtpd objects status" shows the progress`)
			}
			if s, err = poll(c.Context(), a, cl, s, func(s wire.ObjectStore) bool { return !s.Compacting }); err != nil {
				return err
			}
			if s.CompactError != "" {
				return errors.New("the compaction failed: " + output.Sanitize(s.CompactError))
			}
			return a.PrintResult(s, "the store holds %s, of which %s is needed", output.Size(s.StoredBytes), output.Size(s.LiveBytes))
		}),
	}
	c.Flags().BoolVar(&noWait, "no-wait", false, noWaitUsage)
	return c
}

// poll requests the status, beginning with s, until done accepts it. It prints each new reason for a delay.
func poll(ctx context.Context, a *cli.App, cl *client.Client, s wire.ObjectStore, done func(wire.ObjectStore) bool) (_ wire.ObjectStore, err error) {
	printed := ""
	for interval := firstPollInterval; !done(s); interval = min(2*interval, maxPollInterval) {
		if reason := cmp.Or(s.Error, s.Paused); reason != "" && reason != printed {
			a.Note("waiting: %s", output.Sanitize(reason))
			printed = reason
		}
		if err = host.Sleep(ctx, interval); err == nil {
			s, err = cl.Objects(ctx)
		}
		if err != nil {
			return s, fmt.Errorf(`the work continues in the cluster, and "bsmtpd objects status" shows its progress: %w`, err)
		}
	}
	return s, nil
}

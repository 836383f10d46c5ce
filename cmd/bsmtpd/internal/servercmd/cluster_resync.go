package servercmd

import (
	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node"
)

func clusterResync(a *cli.App) *cobra.Command {
	var o offlineFlags
	c := &cobra.Command{
		Use:   "resync",
		Short: "Resync this node from the leader at its next start, keeping its mail",
		Long: `Repair a node whose state (accounts, settings and mail) differs from that of the other
nodes. Run this command while the node is stopped. At its next start, the node replaces
its state with a copy of the leader's.

No mail is lost. The node moves its old state to the subdirectory diverged-N of the data
directory, and requeues every message from it that the cluster does not have. Messages
that the cluster delivered or deleted while the node was stopped are therefore requeued
too. Start the node soon to limit these duplicates.`,
		Example: "  bsmtpd cluster resync --config /etc/bsmtpd/bsmtpd.yaml",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			if err := node.Resync(a.Host, conf.Node); err != nil {
				return err
			}
			return a.PrintResult(map[string]any{"data": conf.Node.DataDir, "node": conf.Node.Name},
				"node %s will copy the leader's state at its next start; start it with \"%s\"", conf.Node.Name, o.serveCommandLine(a))
		},
	}
	o.addTo(c, a)
	return c
}

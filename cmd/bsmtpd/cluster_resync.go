package main

import (
	"bsmtpd/node"

	"github.com/spf13/cobra"
)

func clusterResync(a *app) *cobra.Command {
	var o offline
	c := &cobra.Command{
		Use:   "resync",
		Short: "Resync this node from the leader at its next start, keeping its mail",
		Long: `Replace the state of a stopped node with the leader's at its next start. Use it for a
node whose state differs from the others'.

Nothing is deleted. The old state is moved to diverged-N in the data directory, and every
message in it that the cluster does not have is queued again. Messages that were delivered
or deleted while the node was stopped are among them, so start the node soon.`,
		Example: "  bsmtpd cluster resync --config /etc/bsmtpd/bsmtpd.yaml",
		Args:    exactly(),
		RunE: func(*cobra.Command, []string) error {
			conf, err := o.load(a)
			if err != nil {
				return err
			}
			if err := node.Resync(a.host, conf.Node); err != nil {
				return err
			}
			return a.say(map[string]any{"data": conf.Node.DataDir, "node": conf.Node.Name},
				"node %s will copy the leader's state at its next start; start it with \"%s\"", conf.Node.Name, o.serve(a))
		},
	}
	o.add(c, a)
	return c
}

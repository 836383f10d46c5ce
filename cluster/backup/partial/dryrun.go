package partial

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/dryrun"
	"bsmtpd/internal/command"
	"bsmtpd/spool"
)

// dryRun is a Cluster that applies commands in a dryrun.Run. It stores no mail.
type dryRun struct {
	Cluster
	run *dryrun.Run
}

func newDryRun(c Cluster) (*dryRun, error) {
	run, err := dryrun.New(c.Spool().R, c.Now)
	return &dryRun{c, run}, err
}

// ProposeCommand implements command.Proposer.
func (d *dryRun) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	return d.run.ProposeCommand(ctx, req)
}

// Spool implements Cluster.
func (d *dryRun) Spool() spool.Reader {
	r := d.Cluster.Spool()
	r.R = d.run.State()
	return r
}

// Directory implements Cluster.
func (d *dryRun) Directory() directory.Reader {
	r := d.Cluster.Directory()
	r.R = d.run.State()
	return r
}

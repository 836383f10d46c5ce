package partial

import (
	"context"
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// dryRun is a Cluster that applies commands to a private overlay of the state. A dry run therefore makes the same
// decisions as the replicated commands. It stores no mail.
type dryRun struct {
	Cluster
	state   *kv.Overlay
	machine *machine.Machine
}

func newDryRun(c Cluster) (*dryRun, error) {
	state := kv.NewOverlay(readOnly{c.Spool().R})
	m, err := machine.Load(state)
	return &dryRun{c, state, m}, err
}

// ProposeCommand implements command.Proposer.
func (d *dryRun) ProposeCommand(_ context.Context, req command.Request) (any, error) {
	c, err := machine.NewCommand(req.Command(), nil)
	if err != nil {
		return nil, err
	}
	entry, _ := machine.EncodeEntry([]*machine.Command{&c})
	machine.Header{At: d.Now(), Protocol: machine.ProtocolVersion}.AppendTo(entry[:0])
	result, err := d.machine.Apply(d.state, machine.Position{Index: d.machine.Applied() + 1}, entry)
	if err != nil {
		return nil, err
	}
	return result.Replies[0].Value, result.Replies[0].Err
}

// Spool implements Cluster.
func (d *dryRun) Spool() spool.Reader {
	r := d.Cluster.Spool()
	r.R = d.state
	return r
}

// Directory implements Cluster.
func (d *dryRun) Directory() directory.Reader {
	r := d.Cluster.Directory()
	r.R = d.state
	return r
}

// readOnly is the base of an overlay that is never applied.
type readOnly struct{ kv.Reader }

var errReadOnly = errors.New("a dry run cannot change the state")

func (readOnly) Set(_, _ []byte) error { return errReadOnly }
func (readOnly) Delete(_ []byte) error { return errReadOnly }

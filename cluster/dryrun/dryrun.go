// Package dryrun applies replicated commands to a private view of the state, without storing or replicating them. It
// runs the real state machine, so a dry run makes the same decisions as the real run, including those about limits.
package dryrun

import (
	"cmp"
	"context"
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxBytes limits the memory for the changes of one dry run.
const MaxBytes = 512 << 20

// recordOverhead is the approximate memory, in bytes, that a changed record takes in addition to its key and value.
const recordOverhead = 128

// Run is a command.Proposer for one dry run. Each command sees the effects of the earlier ones, and any concurrent
// changes to the real state. It is not safe for concurrent use.
type Run struct {
	state    *state
	machine  *machine.Machine
	now      func() mail.Time
	maxBytes int

	protocol int // see machine.CommonProtocol
}

// New returns a Run on top of base, the real state. now returns the cluster time.
func New(base kv.Reader, now func() mail.Time) (*Run, error) {
	r := &Run{state: &state{Overlay: kv.NewOverlay(readOnly{base})}, now: now, maxBytes: MaxBytes}
	var err error
	r.protocol, _, err = machine.CommonProtocol(base)
	if err == nil || mail.KindOf(err) == mail.Broken { // a real proposal also skips damaged member records
		r.machine, err = machine.Load(r.state)
	}
	return r, err
}

// State returns the state as the commands so far have changed it, but without their audit records.
func (r *Run) State() kv.Reader { return r.state }

// ProposeCommand implements command.Proposer. Once the changes exceed MaxBytes, it returns an error that wraps
// command.ErrDryRunTooLarge.
func (r *Run) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	if r.state.size > r.maxBytes {
		return nil, mail.Failf(mail.Limit, "%w (%s); split the input", command.ErrDryRunTooLarge, mail.Size(r.maxBytes))
	}
	c, err := machine.NewCommand(req.Command())
	if err = cmp.Or(ctx.Err(), machine.CheckProposal(req.Command(), r.protocol), err); err != nil {
		return nil, err
	}
	entry, _ := machine.EncodeEntry([]*machine.Command{&c})
	machine.Header{At: r.now(), Protocol: r.protocol}.AppendTo(entry[:0])
	result, err := r.machine.Apply(r.state, machine.Position{Index: r.machine.Applied() + 1}, entry)
	if err != nil {
		return nil, err
	}
	return result.Replies[0].Value, result.Replies[0].Err
}

// state holds the changes of a dry run. It drops audit records, which are larger than the changes that they describe.
type state struct {
	*kv.Overlay
	size int // approximate memory in bytes
}

// Set implements kv.Tx.
func (s *state) Set(key, value []byte) error {
	if directory.IsAuditKey(key) {
		return nil
	}
	s.count(key, value)
	return s.Overlay.Set(key, value)
}

// Delete implements kv.Tx. Commands delete many keys that do not exist, which need no memory.
func (s *state) Delete(key []byte) error {
	if value, err := s.Get(key); value == nil || directory.IsAuditKey(key) {
		return err
	}
	s.count(key, nil)
	return s.Overlay.Delete(key)
}

func (s *state) count(key, value []byte) {
	if old, ok := s.Buffered(key); ok {
		s.size += len(value) - len(old)
	} else {
		s.size += len(key) + len(value) + recordOverhead
	}
}

// readOnly is the base of an overlay that is never applied.
type readOnly struct{ kv.Reader }

var errReadOnly = errors.New("a dry run cannot change the state")

func (readOnly) Set(_, _ []byte) error { return errReadOnly }
func (readOnly) Delete(_ []byte) error { return errReadOnly }

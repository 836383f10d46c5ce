// Package objrepair deals with missing and corrupt objects in a running cluster. [Job.Verify] finds them and records
// them in the state. [Job.Restore] makes their mail local again, from backups. [Job.Repair] does both,
// and leaves a working store.
package objrepair

import (
	"context"
	"fmt"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Cluster is the node on which a Job runs.
type Cluster interface {
	command.Proposer
	Barrier(ctx context.Context) error
	ObjectReader() *objscan.Reader
	Act(ctx context.Context, c spool.Act) (spool.ActResult, error)
}

// Job is one verification or restore.
type Job struct {
	Cluster  Cluster
	Progress func(done, total int64) // in bytes of the store; may be nil
}

// Result describes the objects after a Job.
type Result struct {
	objscan.Totals
	objscan.Report // the damage that remains

	Cleared int // packs that were marked as damaged, and whose remaining mail is readable

	losses   []loss // all damaged packs, without the limits of the Report
	unlisted int    // their lost bodies that have no message, unless the damage is accepted
}

// Verify checks the objects. It marks each damaged pack, and removes the mark from those that are readable again.
func (j Job) Verify(ctx context.Context, depth objscan.Depth) (r Result, err error) {
	reader, err := j.begin(ctx)
	if err != nil {
		return r, err
	}
	r.Totals, err = reader.Check(ctx, depth, j.Progress, func(f objscan.Finding) error { return j.record(ctx, &r, f) })
	if err != nil {
		return r, err
	}
	err = j.finish(ctx, &r, reader.Live, acceptNothing)
	return r, err
}

// begin waits until the node's state is current, and checks that the cluster has an object store.
func (j Job) begin(ctx context.Context) (*objscan.Reader, error) {
	if err := j.Cluster.Barrier(ctx); err != nil {
		return nil, fmt.Errorf("cannot confirm that this node's data is current: %w", err)
	}
	reader := j.Cluster.ObjectReader()
	store, err := reader.Live.ObjectStore()
	if err == nil && store.Mode == body.StoreOff {
		err = mail.Fail(mail.Conflict, "object storage is not enabled, so all mail is on the nodes")
	}
	return reader, err
}

// record adds a finding to the result, and updates the pack's mark.
func (j Job) record(ctx context.Context, r *Result, f objscan.Finding) error {
	if r.add(f); f.Reason == "" && f.Pack.Damage != "" {
		r.Cleared++
	}
	return j.mark(ctx, f)
}

func (j Job) mark(ctx context.Context, f objscan.Finding) error {
	if f.Reason == f.Pack.Damage || f.Reason != "" && f.Pack.Damage == objscan.DamageAccepted { // see finish
		return nil
	}
	return command.Do(ctx, j.Cluster, body.MarkPackDamaged{Pack: f.Pack.Number, Reason: f.Reason})
}

package objrepair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	// roundChunks is the number of damaged chunks at which a restore searches the backups. Each search reads their
	// indexes.
	roundChunks = 256 << 10

	// The limits of one RecallChunks command, which is larger by at most one chunk.
	recallBytes  = 256 << 10
	recallChunks = 1024
)

// RestoreOptions configures Job.Restore.
type RestoreOptions struct {
	Depth objscan.Depth // how the damage is found

	Repository *repository.Repository
	Backups    []string // the IDs of the backups to search, in this order

	CheckSpace func() error // returns an error if the disk is too full for more mail
}

// Restored is the result of Job.Restore.
type Restored struct {
	Result
	Repaired      int // damaged objects that are no longer needed, or whose remaining mail is readable
	Chunks, Bytes int64
	Backups       []string // the backups that supplied chunks
	Removed       int      // lost messages that Job.Repair has moved to the trash
	Warnings      []string

	lacksKey bool // a backup was skipped because its key is missing
}

// Restore finds the unreadable chunks, and makes those local that a backup has. The messages keep their identity. It is
// safe to interrupt and to repeat. After an error, the result still counts what has been restored.
func (j Job) Restore(ctx context.Context, o RestoreOptions) (Restored, error) {
	reader, err := j.begin(ctx)
	if err != nil {
		return Restored{}, err
	}
	switch err := reader.CheckAccess(ctx); {
	case err == nil && o.Depth == objscan.AssumeLost: // the result would list intact mail as lost
		return Restored{}, mail.Fail(mail.Conflict, `the object store is not lost, because it is readable; omit --all, or use "bsmtpd objects drain"`)
	case err != nil && o.Depth != objscan.AssumeLost:
		return Restored{}, fmt.Errorf("%w; if the whole store is permanently lost, add --all", err)
	}
	result, err := j.restore(ctx, reader, o)
	switch {
	case err != nil:
	case o.Depth == objscan.AssumeLost:
		err = result.FindMessages(reader.Live.R)
	default:
		err = j.finish(ctx, &result.Result, reader.Live, acceptNothing)
	}
	return result, err
}

// restore is Restore without the check of the access, and without the messages in the result.
func (j Job) restore(ctx context.Context, reader *objscan.Reader, o RestoreOptions) (_ Restored, err error) {
	r := restoration{Job: j, RestoreOptions: o, live: reader.Live}
	r.result.Totals, err = reader.Check(ctx, o.Depth, j.Progress, func(f objscan.Finding) error {
		if len(f.Damaged) == 0 {
			return j.record(ctx, &r.result.Result, f)
		}
		if r.findings, r.damaged = append(r.findings, f), r.damaged+len(f.Damaged); r.damaged < roundChunks {
			return nil
		}
		return r.runRound(ctx)
	})
	if err == nil {
		err = r.runRound(ctx)
	}
	return r.result, err
}

// restoration is the state of one call of Job.Restore.
type restoration struct {
	Job
	RestoreOptions
	live   body.Reader
	result Restored

	findings []objscan.Finding // of the current round
	damaged  int               // their chunks

	recall     body.RecallChunks // not yet proposed
	recallSize int
}

// runRound restores the chunks of the collected findings, and records what remains damaged.
func (r *restoration) runRound(ctx context.Context) error {
	for _, id := range r.Backups {
		wanted := r.wanted()
		if len(wanted) == 0 {
			break
		}
		if err := errors.Join(r.restoreFrom(ctx, id, wanted), r.dropRecalled()); err != nil {
			return err
		}
	}
	for _, f := range r.findings {
		if len(f.Damaged) == 0 {
			r.result.Repaired++
			f.Reason = ""
		}
		if r.result.add(f); r.Depth == objscan.AssumeLost { // the damage is not confirmed
			continue
		}
		if err := r.mark(ctx, f); err != nil {
			return err
		}
	}
	r.findings, r.damaged = nil, 0
	return nil
}

// wanted returns the damaged chunks in key order.
func (r *restoration) wanted() (refs []dump.ChunkRef) {
	for _, f := range r.findings {
		for _, c := range f.Damaged {
			refs = append(refs, dump.RefOfRemote(c))
		}
	}
	slices.SortFunc(refs, func(a, b dump.ChunkRef) int { return cmp.Or(cmp.Compare(a.Body, b.Body), cmp.Compare(a.N, b.N)) })
	return refs
}

// dropRecalled removes the chunks that have left their packs from the findings.
func (r *restoration) dropRecalled() (err error) {
	for i := range r.findings {
		r.findings[i].Damaged = slices.DeleteFunc(r.findings[i].Damaged, func(c body.RemoteChunk) bool {
			current, readErr := r.live.RemoteChunk(c.ChunkID)
			err = cmp.Or(err, readErr)
			return readErr == nil && (current == nil || *current != c)
		})
	}
	return err
}

// restoreFrom recalls the wanted chunks that a backup has. A backup that is damaged, pruned or encrypted with an
// unknown key only causes a warning.
func (r *restoration) restoreFrom(ctx context.Context, id string, wanted []dump.ChunkRef) error {
	var recallErr error
	backup, err := r.Repository.OpenBackup(ctx, id)
	if err == nil {
		err = backup.ReadChunks(ctx, wanted, func(i int, data []byte) error {
			r.recall.Chunks = append(r.recall.Chunks, body.ChunkData{ChunkID: wanted[i].ID(), Data: data})
			if r.recallSize += len(data); r.recallSize >= recallBytes || len(r.recall.Chunks) == recallChunks {
				recallErr = r.flush(ctx, id)
			}
			return recallErr
		})
	}
	if err == nil {
		return r.flush(ctx, id)
	}
	if recallErr != nil || !repository.IsUnusable(err) {
		return err
	}
	r.result.lacksKey = r.result.lacksKey || mail.KindOf(err) == mail.Denied
	if warning := fmt.Sprintf("backup %s was skipped: %v", id, err); !slices.Contains(r.result.Warnings, warning) {
		r.result.Warnings = append(r.result.Warnings, warning)
	}
	return r.flush(ctx, id)
}

// flush proposes the collected chunks, which came from the given backup.
func (r *restoration) flush(ctx context.Context, backup string) error {
	if len(r.recall.Chunks) == 0 {
		return nil
	}
	if err := r.CheckSpace(); err != nil {
		return mail.Failf(mail.LowSpace, "%v; run the command again when the restored mail has been uploaded", err)
	}
	n, err := command.Propose(ctx, r.Cluster, r.recall)
	if err != nil {
		return err
	}
	r.result.Chunks, r.result.Bytes = r.result.Chunks+int64(n), r.result.Bytes+int64(r.recallSize)
	if r.recall.Chunks, r.recallSize = nil, 0; !slices.Contains(r.result.Backups, backup) {
		r.result.Backups = append(r.result.Backups, backup)
	}
	return nil
}

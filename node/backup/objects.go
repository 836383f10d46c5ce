package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/backups"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/objrepair"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

func (s *Service) objectJob(job backups.Job, phase string) objrepair.Job {
	j := objrepair.Job{Cluster: s.deps.Cluster}
	if job.Progress != nil {
		j.Progress = func(done, total int64) {
			job.Progress(wire.BackupProgress{Phase: phase, Bytes: done, TotalBytes: total})
		}
	}
	return j
}

// VerifyObjects implements backups.Service.
func (s *Service) VerifyObjects(ctx context.Context, job backups.Job, r wire.VerifyObjects) (out wire.ObjectsVerified, err error) {
	depth := objscan.Full
	if r.Quick {
		depth = objscan.Quick
	}
	err = s.runJob(ctx, func(ctx context.Context) error {
		result, err := s.objectJob(job, "verifying").Verify(ctx, depth)
		if out = objectResultToWire(result); err == nil {
			s.deps.Log.Info("objects verified", "objects", out.Objects, "damaged", len(out.Damaged)+out.MoreDamaged, "messages", out.Messages, "by", job.By)
		}
		return err
	})
	return out, err
}

// RestoreObjects implements backups.Service.
func (s *Service) RestoreObjects(ctx context.Context, job backups.Job, r wire.RestoreObjects) (out *wire.ObjectsRestored, err error) {
	o := objrepair.RestoreOptions{Depth: objscan.Quick, CheckSpace: s.deps.CheckSpace}
	if r.All {
		o.Depth = objscan.AssumeLost
	}
	err = s.withRepo(ctx, job, func(ctx context.Context, repo Repo, _ *jobStore) error {
		if o.Repository, o.Backups, err = repo.searchOrder(ctx, r.Backup); err != nil {
			return err
		}
		result, err := s.objectJob(job, "restoring").Restore(ctx, o)
		if err == nil || result.Chunks > 0 {
			out = &wire.ObjectsRestored{Objects: result.Repaired, Chunks: result.Chunks, Bytes: result.Bytes, Backups: result.Backups,
				Warnings: result.Warnings, Remaining: objectResultToWire(result.Result)}
			out.Remaining.OK = out.Remaining.OK && err == nil
			out.Complete = out.Remaining.OK
		}
		if result.Chunks > 0 {
			s.recordObjectRestore(ctx, job.By, out)
		}
		return err
	})
	return out, err
}

func (s *Service) recordObjectRestore(ctx context.Context, by string, r *wire.ObjectsRestored) {
	s.deps.Log.Info("restored mail in damaged objects", "chunks", r.Chunks, "backups", r.Backups, "complete", r.Complete, "by", by)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	description := fmt.Sprintf("%d chunks from %s", r.Chunks, strings.Join(r.Backups[:min(len(r.Backups), maxAuditedBackups)], " "))
	if err := command.Do(ctx, s.deps.Cluster, machine.AuditBackup{By: by, Action: machine.ObjectsRestore, Description: description}); err != nil {
		s.deps.Log.Warn("cannot record the restore in the audit log", "error", err)
	}
}

// searchOrder returns the ID of the named backup. If name is empty, it returns those of all backups, newest first. The
// backups of other clusters come last: a restored cluster shares its older mail with its predecessor.
func (r Repo) searchOrder(ctx context.Context, name string) (_ *repository.Repository, ids []string, err error) {
	repo, all, err := r.open(ctx)
	switch {
	case err != nil:
		return nil, nil, err
	case name != "":
		reader, err := repo.OpenBackup(ctx, r.resolve(all, name))
		if err != nil {
			return nil, nil, err
		}
		return repo, []string{reader.Backup.ID}, nil
	case len(all) == 0:
		return nil, nil, mail.Fail(mail.NotFound, fmt.Sprintf("%s has no backups", r.Store))
	}
	var foreign []string
	for _, b := range slices.Backward(all) {
		if b.Cluster == r.Cluster {
			ids = append(ids, b.ID)
		} else {
			foreign = append(foreign, b.ID)
		}
	}
	return repo, append(ids, foreign...), nil
}

func objectResultToWire(r objrepair.Result) wire.ObjectsVerified {
	out := wire.ObjectsVerified{OK: len(r.Objects) == 0, Objects: r.Packs, Bytes: r.Bytes, ReadBytes: r.ReadBytes, Cleared: r.Cleared,
		MoreDamaged: r.MoreObjects, Messages: r.Messages + r.MoreMessages, MoreMessages: r.MoreMessages}
	for _, o := range r.Objects {
		messages := messagesToWire(o.Messages)
		for i, m := range o.Messages {
			if m.Removed {
				messages[i].Reason = "already removed"
			}
		}
		out.Damaged = append(out.Damaged, wire.DamagedObject{Object: o.Name, Reason: o.Reason, Chunks: o.Chunks, Messages: messages})
	}
	return out
}

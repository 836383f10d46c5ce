package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/move"
	"bsmtpd/api/backups"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/objrepair"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

var errNoBackups = errors.New("has no backups")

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
		out = s.reportRestored(ctx, job.By, result, err)
		return err
	})
	return out, err
}

// RepairObjects implements backups.Service. It does what it can without the repository if that is unusable.
func (s *Service) RepairObjects(ctx context.Context, job backups.Job, r wire.RepairObjects) (out *wire.ObjectsRestored, err error) {
	o := objrepair.RepairOptions{RemoveLost: r.RemoveLost, By: job.By, Reclaim: func(ctx context.Context) error { return s.deps.ReclaimObjects(ctx, r.NewStore) }}
	if o.CheckSpace = s.deps.CheckSpace; r.Quick {
		o.Depth = objscan.Quick
	}
	repair := func(ctx context.Context) error {
		result, err := s.objectJob(job, "repairing").Repair(ctx, o)
		out = s.reportRestored(ctx, job.By, result, err)
		return err
	}
	repoErr := s.withRepo(ctx, job, func(ctx context.Context, repo Repo, _ *jobStore) (err error) {
		if o.Repository, o.Backups, err = repo.searchOrder(ctx, ""); err != nil {
			return err
		}
		return repair(ctx)
	})
	hasNoBackups := errors.Is(repoErr, errNoRepo) || errors.Is(repoErr, errNoBackups) || errors.Is(repoErr, repository.ErrEmpty)
	if o.Backups != nil || job.Store != nil && !(hasNoBackups && r.RemoveLost) {
		return out, repoErr
	}
	// An empty backup.repo may be a disk that is not mounted, and another node may have the setting that this one lacks.
	last, lastErr := s.deps.Cluster.Membership().LastBackup()
	o.RemoveLost = r.RemoveLost && (job.Store != nil || errors.Is(repoErr, errNoRepo) && last == nil && lastErr == nil)
	switch err := s.runJob(ctx, repair); {
	case err != nil || len(out.Remaining.Damaged) == 0:
		return out, err
	case r.RemoveLost && !o.RemoveLost:
		return out, mail.Failf(mail.Conflict, "nothing was removed, because a backup may have the mail, and none was searched (%v); "+
			"mount the repository's disk, use the node that has backup.repo, or name the repository with --repo; %s", repoErr, objrepair.NoBackupsAdvice)
	case !hasNoBackups:
		return out, fmt.Errorf("the listed mail was not restored, because the backups are unreadable: %w", repoErr)
	}
	out.Warnings = append(out.Warnings, fmt.Sprintf("no backup was searched: %v", repoErr))
	return out, nil
}

// reportRestored records a restore or repair that has ended with err. It returns nil if there is nothing to report.
func (s *Service) reportRestored(ctx context.Context, by string, r objrepair.Restored, err error) *wire.ObjectsRestored {
	if err != nil && r.Chunks == 0 && r.Messages == 0 {
		return nil
	}
	out := &wire.ObjectsRestored{Objects: r.Repaired, Chunks: r.Chunks, Bytes: r.Bytes, Backups: r.Backups, Removed: r.Removed,
		Warnings: r.Warnings, Remaining: objectResultToWire(r.Result)}
	out.Remaining.OK = out.Remaining.OK && err == nil
	if login := s.firstMovedAccount(out.Remaining); login != "" {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the source of an account that has moved here, such as %s, may still have its mail; "+
			"make a backup there, remove the lost messages here, and restore the account from that backup", login))
	}
	if out.Complete = out.Remaining.OK; r.Chunks > 0 {
		s.recordObjectRestore(ctx, by, out)
	}
	return out
}

// firstMovedAccount returns an account with lost mail whose former cluster still forwards to it, or "".
func (s *Service) firstMovedAccount(damage wire.ObjectsVerified) mail.Login {
	dir := s.deps.Cluster.Directory()
	for _, object := range damage.Damaged {
		for _, m := range object.Messages {
			login, _ := dir.Customer(m.Login) // the result is only advice
			if login == "" {
				continue
			}
			for in := range (move.Reader{R: dir.R}).AllIncoming(login, new(error)) {
				if in.AcceptsMail() {
					return login
				}
			}
		}
	}
	return ""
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
		return nil, nil, mail.Failf(mail.NotFound, "%s %w", r.Store, errNoBackups)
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
	out := wire.ObjectsVerified{OK: r.Damaged() == 0, Objects: r.Packs, Bytes: r.Bytes, ReadBytes: r.ReadBytes, Cleared: r.Cleared,
		MoreDamaged: r.MoreObjects, Messages: r.Messages + r.MoreMessages, MoreMessages: r.MoreMessages}
	for _, o := range r.Objects {
		messages := messagesToWire(o.Messages)
		for i, m := range o.Messages {
			if m.Removed {
				messages[i].Reason = "already removed"
			}
		}
		damaged := wire.DamagedObject{Object: o.Name, Reason: o.Reason, Cause: "corrupt", Chunks: o.Chunks, Messages: messages}
		if o.IsMissing {
			damaged.Cause = "missing"
		}
		out.Damaged = append(out.Damaged, damaged)
	}
	return out
}

package backup

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/api/backups"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/partial"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Contents implements backups.Service.
func (s *Service) Contents(ctx context.Context, job backups.Job, r wire.ListBackupContents, emit func(wire.BackupContents) error) error {
	return s.withRepo(ctx, job, func(ctx context.Context, repo Repo, _ *jobStore) error {
		reader, err := repo.openBackup(ctx, r.Backup)
		if err != nil {
			return err
		}
		request := partial.ListRequest{Login: r.Login, Folder: r.Folder}
		if r.Messages {
			request.Limit = partial.MaxListed
		}
		for first := true; ; first = false {
			listing, err := s.restorer.List(ctx, reader, request)
			if err == nil && first {
				err = s.auditView(ctx, job.By, listing.Login, reader.Backup.ID)
			}
			if err == nil {
				err = emit(listingToWire(reader.Backup.ID, listing, first))
			}
			if err != nil || !listing.More || len(listing.Messages) == 0 {
				return err
			}
			request.Login, request.After = listing.Login, listing.Messages[len(listing.Messages)-1].ID
		}
	})
}

func (s *Service) auditView(ctx context.Context, by string, login mail.Login, id string) error {
	if err := command.Do(ctx, s.deps.Cluster, machine.AuditBackup{By: by, Action: machine.BackupView, Login: login, Description: "backup " + id}); err != nil {
		return fmt.Errorf("cannot list the account's mail because that cannot be recorded in the audit log: %w", err)
	}
	return nil
}

func listingToWire(id string, l partial.Listing, withFolders bool) wire.BackupContents {
	out := wire.BackupContents{Backup: id}
	if withFolders {
		for _, f := range l.Folders {
			out.Folders = append(out.Folders, wire.BackupFolder{Name: f.Name, Messages: f.Messages, Bytes: f.Bytes})
		}
	}
	for _, m := range l.Messages {
		out.Messages = append(out.Messages, wire.BackupMessage{ID: m.ID.String(), Folder: m.Folder, At: m.Date.Std(), From: m.From, To: m.To, Subject: m.Subject, Bytes: m.Size})
	}
	return out
}

// Restore implements backups.Service.
func (s *Service) Restore(ctx context.Context, job backups.Job, r wire.RestoreAccount) (out *wire.AccountRestored, err error) {
	request := partial.Request{Login: r.Login, Folder: r.Folder, DryRun: r.DryRun, By: job.By}
	for _, text := range r.Messages {
		id, err := mail.ParseID(text)
		if err != nil {
			return nil, endpoint.Invalid(fmt.Errorf("messages: %w", err))
		}
		request.Messages = append(request.Messages, id)
	}
	if job.Progress != nil {
		request.Progress = func(p partial.Progress) {
			job.Progress(wire.BackupProgress{Phase: p.Phase, Bytes: p.Bytes, TotalBytes: p.TotalBytes})
		}
	}
	start := time.Now()
	err = s.withRepo(ctx, job, func(ctx context.Context, repo Repo, store *jobStore) error {
		reader, err := repo.openBackup(ctx, r.Backup)
		if err != nil {
			return err
		}
		result, err := s.restorer.Restore(ctx, reader, request)
		restored := restoreResultToWire(&result)
		restored.Backup, restored.Login, restored.DryRun, restored.Complete = reader.Backup.ID, r.Login, r.DryRun, err == nil && result.Complete()
		restored.ReadBytes, restored.Seconds = store.readBytes.Load(), time.Since(start).Seconds()
		changed := !r.DryRun && (restored.AccountCreated || restored.Domains+restored.Mailboxes+restored.Folders+restored.Restored > 0)
		if changed {
			s.deps.Log.Info("restored from a backup", "backup", restored.Backup, "login", r.Login, "messages", restored.Restored, "complete", restored.Complete, "by", job.By)
		}
		if err == nil || changed {
			out = &restored
		}
		return err
	})
	return out, err
}

func restoreResultToWire(r *partial.Result) wire.AccountRestored {
	out := wire.AccountRestored{AccountCreated: r.AccountCreated, Domains: r.Domains, Folders: r.Folders, Mailboxes: r.Mailboxes, FailedMailboxes: r.FailedMailboxes,
		Restored: r.Mailbox.Messages + r.Held.Messages + r.Quarantined.Messages, Bytes: r.Mailbox.Bytes + r.Held.Bytes + r.Quarantined.Bytes,
		Held: r.Held.Messages, Quarantined: r.Quarantined.Messages, Present: r.Present.Messages, Moved: r.Moved,
		OverQuota: r.OverQuota.Messages, Damaged: r.Damaged.Messages, Notes: r.Notes}
	for _, m := range r.Skipped {
		out.Skipped = append(out.Skipped, wire.UnavailableMessage{ID: m.ID.String(), Queue: string(m.Queue), Folder: m.Folder, Reason: m.Reason})
	}
	return out
}

package client

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The methods in this file run a job on a backup repository. Each passes the job's events to onEvent, starting with
// the job's ID, and returns nil if the job ran to its end. An error from onEvent aborts the job.

// CreateBackup makes a backup in a repository.
func (c *Client) CreateBackup(ctx context.Context, r wire.CreateBackup, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/backups", r, onEvent)
}

// VerifyBackups checks a repository. Damage is reported in the result, not as an error.
func (c *Client) VerifyBackups(ctx context.Context, r wire.VerifyBackups, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/backups/verify", r, onEvent)
}

// PruneBackups deletes backups from the node's configured repository.
func (c *Client) PruneBackups(ctx context.Context, r wire.PruneBackups, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/backups/prune", r, onEvent)
}

// BackupContents lists an account's folders and messages in a backup.
func (c *Client) BackupContents(ctx context.Context, r wire.ListBackupContents, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/backups/contents", r, onEvent)
}

// RestoreAccount restores an account, folder or message from a backup into the running cluster.
func (c *Client) RestoreAccount(ctx context.Context, r wire.RestoreAccount, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/backups/restore", r, onEvent)
}

// VerifyObjects checks the object store. Damage is reported in the result, not as an error.
func (c *Client) VerifyObjects(ctx context.Context, r wire.VerifyObjects, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/objects/verify", r, onEvent)
}

// RestoreObjects restores the mail in missing or corrupt objects from backups.
func (c *Client) RestoreObjects(ctx context.Context, r wire.RestoreObjects, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/objects/restore", r, onEvent)
}

// RepairObjects verifies the object store, restores its mail from backups and makes it usable again.
func (c *Client) RepairObjects(ctx context.Context, r wire.RepairObjects, onEvent func(wire.BackupEvent) error) error {
	return c.runBackupJob(ctx, "/objects/repair", r, onEvent)
}

func (c *Client) runBackupJob(ctx context.Context, path string, request any, onEvent func(wire.BackupEvent) error) error {
	for event, err := range c.rows[wire.BackupEvent](ctx, http.MethodPost, path, nil, request) {
		if err != nil || event.Final {
			return err
		}
		if err := onEvent(event); err != nil {
			return err
		}
	}
	return mail.Failf(mail.Unavailable, "the response from %s ended before the job was complete", c.serverName)
}

// ExchangeBackupStore sends one message of the protocol by which a client serves a repository to a job, and returns
// the reply, which the caller must close.
func (c *Client) ExchangeBackupStore(ctx context.Context, job string, message []byte) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodPost, "/backups/jobs/"+url.PathEscape(job)+"/store", nil, bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

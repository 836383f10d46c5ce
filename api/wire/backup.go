package wire

import (
	"time"

	"bsmtpd/mail"
)

// LatestBackup names the newest backup in place of an ID.
const LatestBackup = "latest"

// Backup describes one backup in a repository.
type Backup struct {
	ID           string    `json:"id"`
	At           time.Time `json:"at"`
	Cluster      string    `json:"cluster"`
	Node         string    `json:"node"`
	Encrypted    bool      `json:"encrypted"`
	Key          string    `json:"key,omitempty" doc:"name of the key that a restore needs"`
	Bytes        int64     `json:"bytes" doc:"uncompressed size of the message data that the backup covers"`
	WrittenBytes int64     `json:"written_bytes" doc:"bytes that the backup added to the repository"`
	LostChunks   int64     `json:"lost_chunks,omitempty" doc:"chunks of message data that the node could not read"`
	Damage       string    `json:"damage,omitempty" doc:"why the backup cannot be read; only id and at are then valid"`

	Host         string `json:"host,omitempty" doc:"the machine on which the node ran"`
	RestoredFrom string `json:"restored_from,omitempty" doc:"the cluster from whose backup this backup's cluster was created"`
	Foreign      bool   `json:"foreign,omitempty" doc:"made by another server with the same cluster ID; the retention policy does not delete it"`
}

// BackupList lists the backups in a repository.
type BackupList struct {
	Repo    string   `json:"repo"`
	Backups []Backup `json:"backups" doc:"oldest first"`
}

// BackupSource selects the repository of a job.
type BackupSource struct {
	ClientRepo string `json:"client_repo,omitempty" maxLength:"1024" doc:"name of a repository that the client serves during the job; used only in messages. If empty, the job uses backup.repo"`
}

// CreateBackup is the request to make a backup.
type CreateBackup struct{ BackupSource }

// VerifyBackups is the request to verify a repository.
type VerifyBackups struct {
	BackupSource
	Backups []string `json:"backups,omitempty" maxItems:"1000" doc:"backup IDs; if empty, all backups"`
}

// BackupRetention selects the backups that pruning keeps. A backup is kept if any rule selects it. Days, weeks and
// months are in UTC, and those without a backup do not count.
type BackupRetention struct {
	Last    int `json:"last,omitempty" minimum:"0" doc:"keep this many of the newest backups"`
	Daily   int `json:"daily,omitempty" minimum:"0" doc:"keep the last backup of this many days"`
	Weekly  int `json:"weekly,omitempty" minimum:"0" doc:"keep the last backup of this many weeks"`
	Monthly int `json:"monthly,omitempty" minimum:"0" doc:"keep the last backup of this many months"`
}

// PruneBackups is the request to delete backups from a repository.
type PruneBackups struct {
	BackupSource
	Keep    BackupRetention `json:"keep,omitzero" required:"false" doc:"if this and remove are empty, backup.keep applies"`
	Remove  []string        `json:"remove,omitempty" maxItems:"1000" doc:"IDs of backups to delete"`
	Cluster string          `json:"cluster,omitempty" maxLength:"64" doc:"the cluster to whose backups keep applies; by default the node's own"`
	DryRun  bool            `json:"dry_run,omitempty"`
}

// BackupAccount selects one account, and optionally one of its folders, in a backup.
type BackupAccount struct {
	BackupSource
	Backup string     `json:"backup,omitempty" maxLength:"64" doc:"backup ID; by default this cluster's latest backup"`
	Login  mail.Login `json:"login" doc:"a login, or an address of a user mailbox"`
	Folder string     `json:"folder,omitempty" maxLength:"1024"`
}

// ListBackupContents is the request to list an account's folders in a backup.
type ListBackupContents struct {
	BackupAccount
	Messages bool `json:"messages,omitempty" doc:"also list the messages"`
}

// RestoreAccount is the request to restore an account's missing data into the running cluster.
type RestoreAccount struct {
	BackupAccount
	Messages []string `json:"messages,omitempty" maxItems:"1000" doc:"restore only the messages with these IDs"`
	DryRun   bool     `json:"dry_run,omitempty"`
}

// BackupEvent is one line in the response to a backup job. One field is set.
type BackupEvent struct {
	Job      string           `json:"job,omitempty" doc:"the job's ID, in the first line"`
	Progress *BackupProgress  `json:"progress,omitempty"`
	Created  *BackupCreated   `json:"created,omitempty"`
	Verified *BackupsVerified `json:"verified,omitempty"`
	Pruned   *BackupsPruned   `json:"pruned,omitempty"`
	Contents *BackupContents  `json:"contents,omitempty"`
	Restored *AccountRestored `json:"restored,omitempty" doc:"also sent before a problem, if the restore had begun"`
	Final    bool             `json:"final,omitempty" doc:"the last line of a job that ran to its end"`

	ObjectsVerified *ObjectsVerified `json:"objects_verified,omitempty"`
	ObjectsRestored *ObjectsRestored `json:"objects_restored,omitempty" doc:"also sent before a problem, if mail had been restored"`
}

// BackupProgress reports how far a job is.
type BackupProgress struct {
	Phase      string `json:"phase"`
	Bytes      int64  `json:"bytes"`
	TotalBytes int64  `json:"total_bytes,omitempty" doc:"absent if unknown"`
}

// BackupCreated is the result of a backup.
type BackupCreated struct {
	Backup
	Repo      string   `json:"repo"`
	Parent    string   `json:"parent,omitempty" doc:"the backup whose data was reused; absent for a full backup"`
	ReadBytes int64    `json:"read_bytes" doc:"bytes read from the repository"`
	Seconds   float64  `json:"seconds"`
	Warnings  []string `json:"warnings,omitempty"`
}

// BackupsVerified is the result of verifying a repository.
type BackupsVerified struct {
	Repo     string           `json:"repo"`
	OK       bool             `json:"ok"`
	Packs    int              `json:"packs"`
	Bytes    int64            `json:"bytes"`
	Backups  []VerifiedBackup `json:"backups"`
	Problems []BackupProblem  `json:"problems,omitempty"`
	Warnings []string         `json:"warnings,omitempty"`
}

// BackupProblem is a missing or damaged object in a repository.
type BackupProblem struct {
	Object string `json:"object"`
	Reason string `json:"reason"`
}

// VerifiedBackup is the result of verifying one backup.
type VerifiedBackup struct {
	Backup
	OK           bool                 `json:"ok"`
	Error        string               `json:"error,omitempty" doc:"why the backup cannot be checked or restored at all"`
	Messages     []UnavailableMessage `json:"messages,omitempty" doc:"messages that cannot be restored"`
	MoreMessages int                  `json:"more_messages,omitempty" doc:"number of such messages that are not listed"`
}

// UnavailableMessage is a message in a backup that cannot be restored.
type UnavailableMessage struct {
	ID     string     `json:"id"`
	Login  mail.Login `json:"login,omitempty"`
	Queue  string     `json:"queue,omitempty"`
	Folder string     `json:"folder,omitempty"`
	Reason string     `json:"reason,omitempty"`
}

// BackupsPruned is the result of pruning a repository. In a dry run it describes what would be deleted.
type BackupsPruned struct {
	Repo       string   `json:"repo"`
	DryRun     bool     `json:"dry_run"`
	Removed    []Backup `json:"removed"`
	Kept       []Backup `json:"kept"`
	FreedBytes int64    `json:"freed_bytes"`
	Warnings   []string `json:"warnings,omitempty"`
}

// BackupContents is a part of the listing of an account in a backup. Only the first part has the folders.
type BackupContents struct {
	Backup   string          `json:"backup"`
	Folders  []BackupFolder  `json:"folders,omitempty"`
	Messages []BackupMessage `json:"messages,omitempty"`
}

// BackupFolder is a folder in a backup.
type BackupFolder struct {
	Name     string `json:"name"`
	Messages int    `json:"messages"`
	Bytes    int64  `json:"bytes"`
}

// BackupMessage is a message in a backup.
type BackupMessage struct {
	ID      string         `json:"id"`
	Folder  string         `json:"folder"`
	At      time.Time      `json:"at"`
	From    mail.Address   `json:"from"`
	To      []mail.Address `json:"to,omitempty"`
	Subject string         `json:"subject,omitempty"`
	Bytes   int64          `json:"bytes"`
}

// AccountRestored is the result of restoring an account, folder or message. In a dry run it describes what would be
// restored.
type AccountRestored struct {
	Backup   string     `json:"backup"`
	Login    mail.Login `json:"login"`
	DryRun   bool       `json:"dry_run"`
	Complete bool       `json:"complete" doc:"every missing message was restored"`

	AccountCreated bool `json:"account_created"`
	Domains        int  `json:"domains" doc:"domains created"`
	Folders        int  `json:"folders" doc:"folders created"`

	Mailboxes       int `json:"mailboxes,omitempty" doc:"removed or purged user mailboxes that are back"`
	FailedMailboxes int `json:"failed_mailboxes,omitempty" doc:"user mailboxes that could not be restored; the notes say why"`

	Restored    int   `json:"restored" doc:"messages restored, including held and quarantined ones"`
	Bytes       int64 `json:"bytes" doc:"their size"`
	Held        int   `json:"held"`
	Quarantined int   `json:"quarantined"`
	Present     int   `json:"present" doc:"messages that the account still has"`
	Moved       int   `json:"moved" doc:"present messages that are now in another folder or queue"`
	OverQuota   int   `json:"over_quota" doc:"messages not restored because of the quota"`
	Damaged     int   `json:"damaged" doc:"messages not restored because the backup is damaged"`

	Skipped   []UnavailableMessage `json:"skipped,omitempty" doc:"the first messages that were not restored"`
	Notes     []string             `json:"notes,omitempty"`
	ReadBytes int64                `json:"read_bytes" doc:"bytes read from the repository"`
	Seconds   float64              `json:"seconds"`
}

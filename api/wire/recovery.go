package wire

import "time"

// Recovery says what could be restored if all nodes were lost now.
type Recovery struct {
	Restorable *KnownBackup `json:"restorable,omitempty" doc:"the newest backup that can be restored in full; absent if there is none"`
	Unusable   *KnownBackup `json:"unusable,omitempty" doc:"the newest backup, if it cannot be restored in full"`
}

// KnownBackup is a backup that a node has made, or has found in its repository.
type KnownBackup struct {
	ID      string    `json:"id,omitempty" doc:"absent for a backup file"`
	At      time.Time `json:"at"`
	Node    string    `json:"node" doc:"the node that made the backup"`
	Repo    string    `json:"repo,omitempty" doc:"absent for a backup file, or if it is unknown"`
	Key     string    `json:"key,omitempty" doc:"name of the key that a restore needs"`
	Checked time.Time `json:"checked,omitzero" doc:"when the backup was last seen in backup.repo; absent if it is stored elsewhere, where the server cannot check it"`
	Problem string    `json:"problem,omitempty" doc:"why the backup cannot be restored in full"`
	Advice  string    `json:"advice,omitempty" doc:"what to do about the problem"`

	Cause BackupCause `json:"cause,omitempty" doc:"of the problem: lacks-mail, damaged, missing, unreadable or needs-key; absent if not reported"`
}

// BackupCause is the reason why a backup cannot be restored in full. Later releases may add causes.
type BackupCause string

// Values of BackupCause.
const (
	BackupLacksMail  BackupCause = "lacks-mail" // the node could not read all mail
	BackupDamaged    BackupCause = "damaged"
	BackupMissing    BackupCause = "missing"    // it is no longer in the repository
	BackupUnreadable BackupCause = "unreadable" // the repository cannot be read
	BackupNeedsKey   BackupCause = "needs-key"  // the node lacks its encryption key
)

// ProblemCause returns b.Cause, also for a backup that an older node has recorded. It is empty if there is no problem.
func (b KnownBackup) ProblemCause() BackupCause {
	if b.Cause != "" {
		return b.Cause
	}
	return legacyBackupCause(b.Problem)
}

// String names the backup and its location.
func (b KnownBackup) String() string {
	if b.ID == "" {
		return "the backup that " + b.Node + " made at " + b.At.UTC().Format(time.RFC3339)
	}
	return "backup " + b.ID + " in " + b.Repo
}

// TestCopyNotice explains a test copy to an operator.
const TestCopyNotice = "this server is a test copy: it defers inbound mail, sends nothing and changes nothing outside its data directory; " +
	"for a live server, restore the backup again without --test"

package wire

import "testing"

func TestOnlyOlderRecordsAreReadByTheirText(t *testing.T) {
	backup := KnownBackup{Problem: "the repository cannot be read (timeout)"}
	audit := AuditRecord{Object: "3 messages of sender=x"}
	if backup.ProblemCause() != BackupUnreadable || audit.MessageSelection() != "sender=x" {
		t.Errorf("older records: %q, %q", backup.ProblemCause(), audit.MessageSelection())
	}
	backup.Cause, audit.Selection = BackupDamaged, new("")
	if backup.ProblemCause() != BackupDamaged || audit.MessageSelection() != "" {
		t.Errorf("newer records: %q, %q", backup.ProblemCause(), audit.MessageSelection())
	}
}

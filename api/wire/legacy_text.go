package wire

import (
	"strconv"
	"strings"
)

// This file serves the audit records, backups and queues that were stored before release 1.2.0, and have no cause. The
// sentences are those of release 1.1.0, and must not change.

// legacySelection returns the filter in an audit record's object such as "3 messages of sender=x", or "".
func legacySelection(object string) string {
	count, selection, _ := strings.Cut(object, " messages of ")
	if _, err := strconv.Atoi(count); err != nil {
		return ""
	}
	return selection
}

func legacyBackupCause(problem string) BackupCause {
	switch {
	case problem == "":
		return ""
	case problem == "it lacks mail that the node could not read":
		return BackupLacksMail
	case problem == "it is damaged":
		return BackupDamaged
	case problem == "it is no longer in the repository":
		return BackupMissing
	case strings.HasPrefix(problem, "the repository cannot be read"):
		return BackupUnreadable
	}
	return BackupNeedsKey // the only other problem
}

// legacyReplyFailure returns the class of the 4xx or 5xx reply in the LastWords of a queue, or "" if there is none.
func legacyReplyFailure(words string) Failure {
	hasCode := len(words) > 3 && strings.Contains(" -", words[3:4])
	switch {
	case hasCode && words[0] == '4':
		return FailureDeferred
	case hasCode && words[0] == '5':
		return FailureRejected
	}
	return ""
}

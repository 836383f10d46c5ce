package wire

import (
	"slices"
	"strconv"
	"strings"
)

// This file serves nodes before release 1.2.0, which report warnings, reasons for not being ready and damaged objects only
// as text, and the audit records, backups and queues that they have recorded.
// The sentences are those of release 1.1.0, and must not change.

// legacyCauses lists the warnings that are recognized by two parts of their text. The first match counts.
var legacyCauses = []struct {
	subject, text string
	cause         WarningCause
}{
	{"this node repairs itself from its peers", "", WarningSelfRepair},
	{"tls_cert", "STARTTLS is not offered", WarningNoSTARTTLS},
	{"tls_cert", " expired on ", WarningCertExpired},
	{"tls_cert", " expires on ", WarningCertExpiring},
	{"tls_ecdsa_cert", "", WarningCertECDSA},
	{"acme: ", "the current certificate expired on ", WarningCertExpired},
	{"acme: ", "the current certificate expires on ", WarningCertExpiring},
	{"tls_cert", "", WarningCertOther},
}

func legacyWarningDetail(text string) WarningDetail {
	if reason, ok := strings.CutPrefix(text, "new mail is refused: "); ok {
		return WarningDetail{Cause: WarningLowSpace, Reason: reason}
	}
	if reason, ok := strings.CutPrefix(text, "a restart would fail: "); ok {
		return WarningDetail{Cause: WarningKeyMissing, Reason: reason}
	}
	if node, reason, ok := strings.Cut(text, " is degraded: "); ok && !strings.Contains(node, " ") {
		return WarningDetail{Cause: WarningDegraded, Node: node, Reason: reason}
	}
	switch {
	case strings.HasPrefix(text, "the clock of this machine is "):
		return WarningDetail{Cause: WarningClockSkew}
	case strings.HasPrefix(text, "encryption at rest cannot go on with its work, and tries again: "):
		return WarningDetail{Cause: WarningReencryption}
	case strings.HasPrefix(text, "new mail is deferred while a member is below protocol version "):
		reason, advice, _ := strings.Cut(text, "; ")
		return WarningDetail{Cause: WarningOldMembers, Reason: reason, Advice: advice}
	}
	for _, c := range legacyCauses {
		if strings.Contains(text, c.subject) && strings.Contains(text, c.text) {
			return WarningDetail{Cause: c.cause}
		}
	}
	if strings.HasPrefix(text, "acme: ") {
		return WarningDetail{Cause: WarningCertOther}
	}
	return WarningDetail{Cause: WarningOther}
}

func legacyIsDiskFull(reasons []string) bool {
	return slices.ContainsFunc(reasons, func(r string) bool { return strings.Contains(r, "the mail store is out of space") })
}

// legacySelection returns the filter in an audit record's object such as "3 messages of sender=x", or "".
func legacySelection(object string) string {
	count, selection, _ := strings.Cut(object, " messages of ")
	if _, err := strconv.Atoi(count); err != nil {
		return ""
	}
	return selection
}

func legacyObjectDamage(reason string) string { return strings.TrimPrefix(reason, "the object is ") }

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

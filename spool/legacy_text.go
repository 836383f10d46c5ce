package spool

// This file serves the trash and problem records that have no cause: those written before FaultVersion was finalized,
// and records moved from another cluster. It holds copies of their texts, which must not change.

import (
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// legacyWithheld reports whether the reason of a trash entry says that its recipients got no DSN.
func legacyWithheld(reason string) bool {
	return strings.HasPrefix(reason, "no bounce sent to the forged sender: ")
}

// legacyRejection describes the reply of a Rejection. A TLS or login failure without a reply is stored with code 530.
func legacyRejection(r mail.Reply) fault.Info {
	info := fault.LegacyInfo(r.String(), "", "")
	if r.Code == 530 && fault.LegacyInfo(r.Text, "", "").Cause.NeedsRepair() {
		info.ReplyClass = 0
	}
	return info
}

// IsFromImport reports whether an import has set the suspension, and may therefore end it. A suspension has no code,
// so its reason decides.
func (s *Suspension) IsFromImport() bool {
	return s.Hold.Reason == ImportSuspensionReason || s.IsFromSync()
}

// IsFromSync reports whether the import was a sync, and the account has left its file.
func (s *Suspension) IsFromSync() bool { return s.Hold.Reason == SyncSuspensionReason }

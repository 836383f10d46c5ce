package machine

import (
	"testing"

	"bsmtpd/mail"
)

func TestOnlyAChangedLimitForDeletedMailNeedsAFinalizedUpgrade(t *testing.T) {
	const releasedProtocol = 25
	settings := DefaultSettings()
	settings.Limits.DeferWhenFull = true
	settings.Limits.SetDeletedLimit(1 << 30)
	if err := CheckProposal(settings, releasedProtocol); err != nil {
		t.Error(err)
	}
	changed := settings
	changed.Limits.SetDeletedLimit(0)
	if err := CheckProposal(changed, releasedProtocol); mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
		t.Errorf("a changed limit: %v", err)
	}
	if got := changed.ForProtocol(releasedProtocol); got != settings {
		t.Errorf("before finalization: %+v", got.Limits)
	}
}

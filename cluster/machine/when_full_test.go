package machine

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

func TestDeferralNeedsAFinalizedUpgrade(t *testing.T) {
	const releasedProtocol = 24
	account := directory.Account{Login: "jansen", WhenFull: directory.FullRejects}
	settings := DefaultSettings()
	settings.Limits.DeferWhenFull = true
	for _, payload := range []any{settings, directory.PutAccounts{Items: []directory.PutAccount{{Account: account}}}} {
		if err := CheckProposal(payload, releasedProtocol, "a"); mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
			t.Errorf("%T: %v", payload, err)
		}
	}
	if err := CheckProposal(settings.ForProtocol(releasedProtocol), releasedProtocol, "a"); err != nil {
		t.Error(err)
	}
}

func TestOnlyAChangedLimitForDeletedMailNeedsAFinalizedUpgrade(t *testing.T) {
	const releasedProtocol = 25
	settings := DefaultSettings()
	settings.Limits.DeferWhenFull = true
	settings.Limits.SetDeletedLimit(1 << 30)
	if err := CheckProposal(settings, releasedProtocol, "a"); err != nil {
		t.Error(err)
	}
	changed := settings
	changed.Limits.SetDeletedLimit(0)
	if err := CheckProposal(changed, releasedProtocol, "a"); mail.CodeOf(err) != mail.CodeUpgradeIncomplete {
		t.Errorf("a changed limit: %v", err)
	}
	if got := changed.ForProtocol(releasedProtocol); got != settings {
		t.Errorf("before finalization: %+v", got.Limits)
	}
}

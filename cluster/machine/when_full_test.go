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
	if err := CheckProposal(settings.ForPreviousRelease(), releasedProtocol, "a"); err != nil {
		t.Error(err)
	}
}

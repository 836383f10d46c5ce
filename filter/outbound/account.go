package outbound

import (
	"cmp"
	"context"
	"fmt"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// customer returns the account that is responsible for the message: the client's, or the owner of its mailbox.
func (tx *transaction) customer() (mail.Login, error) {
	return tx.checker.deps.Directory.Customer(tx.env.Client.Login)
}

// checkAccount rejects mail from disabled or deleted accounts, and defers it while a move is in the way or an
// import has suspended the account.
func (tx *transaction) checkAccount(context.Context) error {
	if state, err := tx.checker.deps.Directory.MoveState(tx.env.Client.Login); err != nil || state.IsFrozen() {
		return cmp.Or(err, state.TemporaryErr(tx.env.Client.Login))
	}
	a, err := tx.checker.deps.Directory.Account(tx.env.Client.Login)
	switch {
	case err != nil:
		return err
	case a == nil:
		return reject("relay", policy.CauseNotAllowed, 554, mail.Status{5, 7, 1},
			"relay access denied", "the account no longer exists")
	case a.Inactive != "":
		return reject("inactive", policy.CauseDisabled, 554, mail.Status{5, 7, 1},
			fmt.Sprintf("account %s is disabled", a.Login), "")
	}
	suspension, err := tx.checker.deps.Spool.ImportSuspension(a.Customer(), tx.checker.deps.Now())
	if err != nil || suspension == nil {
		return err
	}
	// RFC 5248, section 2.4. The reply is temporary, so that the customer's server keeps the mail until the bill is paid.
	return reject("suspended", policy.CauseOther, 450, mail.Status{4, 7, 13},
		fmt.Sprintf("account %s is suspended and cannot send mail for now; contact your provider", a.Login), "")
}

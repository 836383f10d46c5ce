package outbound

import (
	"context"
	"fmt"

	"bsmtpd/mail"
)

// open refuses the mail of accounts that are closed.
func (v *visit) open(context.Context) error {
	a, err := v.desk.deps.Directory.Account(v.letter.Client.Login)
	switch {
	case err != nil:
		return err
	case a == nil:
		return refuse("relay", 554, mail.Status{5, 7, 1}, "relay access denied", "the account no longer exists")
	case a.Inactive != "":
		return refuse("inactive", 554, mail.Status{5, 7, 1}, fmt.Sprintf("account %s is disabled: %s", a.Login, a.Inactive), "")
	}
	return nil
}

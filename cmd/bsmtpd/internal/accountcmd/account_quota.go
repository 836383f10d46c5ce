package accountcmd

import (
	"context"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// printNewQuota prints the quota of an account that has just been added. The account exists even if it cannot be read, so
// that is not an error.
func printNewQuota(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login) {
	if a.JSON() {
		return
	}
	info, err := cl.Account(ctx, login)
	if err != nil {
		a.Note("warning: cannot read the quota of account %s: %v", login, err)
		return
	}
	size := output.Size(info.QuotaBytes)
	if info.Quota == 0 {
		size += " (the default)"
	}
	a.Printf("quota: %s; once it is full, new mail is %s; to change it: bsmtpd account set %s --quota SIZE\n",
		size, wire.QuotaOutcome(info.DefersWhenFull), login)
}

// formatWhenFull describes what happens to new mail while an account is full.
func formatWhenFull(info *wire.AccountInfo) string {
	text := "new mail is " + wire.QuotaOutcome(info.DefersWhenFull)
	if info.WhenFull == "" {
		return text + " (the default)"
	}
	return text
}

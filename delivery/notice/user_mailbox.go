package notice

import (
	"cmp"

	"bsmtpd/mail"
)

// This file words notices for the user of a mailbox, who knows it by its address and is not the provider's customer.
// user is that address, or "" for an account.

// displayName returns the name by which a notice refers to an account or user mailbox.
func displayName(login mail.Login, user mail.Address) string {
	return cmp.Or(string(user), string(login))
}

// userVariant returns the catalog key of a sentence that differs for users.
func userVariant(key string, user mail.Address) string {
	if user != "" {
		return key + "-user"
	}
	return key
}

package machine

import (
	"slices"

	"bsmtpd/account/directory"
)

// AddsAccountOrMail reports whether a log entry has a command that can create an account or carries message data.
// It returns true if the entry cannot be decoded.
func AddsAccountOrMail(entry []byte) bool {
	_, cmds, err := decodeEntry(entry)
	return err != nil || slices.ContainsFunc(cmds, func(c Command) bool {
		return len(c.data) > 0 || c.kind == KindOf(directory.PutAccounts{}) || c.has(newMail)
	})
}

package policy

import "bsmtpd/internal/kv"

// ForgetEnforced makes up to limit settings dormant for a downgrade, and returns their number.
func ForgetEnforced(tx kv.Tx, limit int) (n int, err error) {
	return kv.DeleteFirst(tx, kv.Prefix(enforcedPrefix), limit)
}

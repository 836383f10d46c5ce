package policy

import "bsmtpd/internal/kv"

// ClearEnforced makes up to limit settings dormant for a downgrade, and returns their number.
func ClearEnforced(tx kv.Tx, limit int) (n int, err error) {
	return kv.DeleteFirst(tx, kv.Prefix(enforcedPrefix), limit)
}

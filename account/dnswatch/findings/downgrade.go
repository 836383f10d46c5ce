package findings

import "bsmtpd/internal/kv"

// Wipe removes at most so many rows, for builds that know none of them.
func Wipe(tx kv.Tx, most int) (int, error) { return kv.DeleteFirst(tx, kv.Prefix(allRows), most) }

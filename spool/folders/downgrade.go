package folders

import "bsmtpd/internal/kv"

// Suspend is for the way back to a release that knows nothing of this package: loans end, and folders
// follow the spool no more, at most so many at a time. They stay, and catch up when they are next opened.
func Suspend(tx kv.Tx, most int) (int, error) {
	n, err := wipe(tx, []byte(loanPrefix), most)
	if err != nil || n == most {
		return n, err
	}
	more, err := wipe(tx, []byte(progressPrefix), most-n)
	return n + more, err
}

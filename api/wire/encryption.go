package wire

import (
	"fmt"

	"bsmtpd/mail"
)

// Encryption is a node's encryption at rest status.
type Encryption struct {
	On        bool   `json:"on" doc:"new files and backups are encrypted; false while encryption is being disabled"`
	Key       string `json:"key" doc:"name of the operator key required at startup"`
	DataKey   uint32 `json:"data_key" doc:"number of the data key for new files; increases with each key rotation"`
	Rewriting bool   `json:"rewriting" doc:"some files may still be unencrypted or use an older data key; if on is false, some may still be encrypted"`
	LeftBytes int64  `json:"left_bytes" doc:"bytes left to rewrite"`
}

// ReencryptionWarning is the prefix of the warning from a node that has failed to re-encrypt or decrypt its files and
// is retrying.
const ReencryptionWarning = "encryption at rest cannot go on with its work, and tries again: "

// RestartWarning is the prefix of the warning from a node that could not restart, because its encryption key is not
// available from the configured source.
const RestartWarning = "a restart would fail: "

// String returns a one-line summary for display, or "" if e is nil, which means that encryption is off.
func (e *Encryption) String() string {
	switch {
	case e == nil:
		return ""
	case !e.On:
		return fmt.Sprintf("being disabled: %s left to decrypt, which requires key %s", mail.Size(e.LeftBytes), e.Key)
	case e.Rewriting:
		return fmt.Sprintf("key %s, data key %d; %s of older files left to rewrite", e.Key, e.DataKey, mail.Size(e.LeftBytes))
	}
	return fmt.Sprintf("key %s, data key %d; all files encrypted", e.Key, e.DataKey)
}

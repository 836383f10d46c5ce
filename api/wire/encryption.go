package wire

import (
	"fmt"

	"bsmtpd/mail"
)

// Encryption says how far the files of one node are encrypted.
type Encryption struct {
	On        bool   `json:"on" doc:"new files and backups are encrypted; false: it is being switched off"`
	Key       string `json:"key" doc:"the name of the operator's key that a start needs"`
	DataKey   uint32 `json:"data_key" doc:"the number of the data key for new files; each exchange begins the next"`
	Rewriting bool   `json:"rewriting" doc:"there may still be files in clear or under earlier data keys; with on false: encrypted ones"`
	LeftBytes int64  `json:"left_bytes" doc:"of those files"`
}

// Unrewritten begins the warning of a node that cannot go on with that.
const Unrewritten = "encryption at rest cannot go on with its work, and tries again: "

// Unstartable begins that of a node whose key is not where the settings say.
const Unstartable = "a restart would fail: "

// String says it in a line for people; empty: nothing is encrypted.
func (e *Encryption) String() string {
	switch {
	case e == nil:
		return ""
	case !e.On:
		return fmt.Sprintf("being switched off: %s left to rewrite, for which key %s is needed", mail.Size(e.LeftBytes), e.Key)
	case e.Rewriting:
		return fmt.Sprintf("key %s, data key %d; %s of older files left to rewrite", e.Key, e.DataKey, mail.Size(e.LeftBytes))
	}
	return fmt.Sprintf("key %s, data key %d; all files", e.Key, e.DataKey)
}

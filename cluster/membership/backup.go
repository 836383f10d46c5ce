package membership

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Backup is the last one that was made of the cluster, whole.
type Backup struct {
	At    mail.Time `cbor:"1,keyasint"`
	Node  string    `cbor:"2,keyasint"` // that gave it
	Bytes int64     `cbor:"3,keyasint"`
	By    string    `cbor:"4,keyasint,omitempty"` // who has it
}

// RecordBackup remembers a backup, so that people see when there was none for long.
type RecordBackup struct {
	Node  string `cbor:"1,keyasint"`
	Bytes int64  `cbor:"2,keyasint"`
	By    string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RecordBackup) NoResult() {}

// Apply remembers it.
func (c RecordBackup) Apply(tx kv.Tx, now mail.Time) error {
	return tx.Set([]byte(backupKey), kv.Encode(Backup{At: now, Node: c.Node, Bytes: c.Bytes, By: c.By}))
}

// LastBackup is the last one; nil: none was made by a build that remembers them.
func (r Reader) LastBackup() (*Backup, error) {
	var b Backup
	if ok, err := getRecord(r.R, []byte(backupKey), &b); !ok || err != nil {
		return nil, err
	}
	return &b, nil
}

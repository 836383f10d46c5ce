package membership

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Backup describes the most recent complete backup of the cluster.
type Backup struct {
	At    mail.Time `cbor:"1,keyasint"`
	Node  string    `cbor:"2,keyasint"` // node that produced the backup
	Bytes int64     `cbor:"3,keyasint"`
	By    string    `cbor:"4,keyasint,omitempty"` // user who received the backup
}

// RecordBackup is the command that records a backup, so that operators can see when the next one is overdue.
type RecordBackup struct {
	Node  string `cbor:"1,keyasint"`
	Bytes int64  `cbor:"2,keyasint"`
	By    string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RecordBackup) NoResult() {}

// Apply replaces the record of the last backup.
func (c RecordBackup) Apply(tx kv.Tx, now mail.Time) error {
	return tx.Set([]byte(backupKey), kv.Encode(Backup{At: now, Node: c.Node, Bytes: c.Bytes, By: c.By}))
}

// LastBackup returns the most recent backup, or nil if none is recorded. Older builds do not record backups.
func (r Reader) LastBackup() (*Backup, error) {
	var b Backup
	if ok, err := getRecord(r.R, []byte(backupKey), &b); !ok || err != nil {
		return nil, err
	}
	return &b, nil
}

// Package records takes an account out of one cluster's state and puts it into another's. It is a deterministic
// state package; package transfer drives it.
//
// kinds.go derives the table of an account's records from their declarations. An [Exporter] walks it at the source.
// The destination applies [StageBodies] while the account is still in use. Once it is closed, [Begin], [Store] and
// [Seal] import the records, and [Finish] cleans up after the move is opened or canceled.
//
// A [Record] names no key. The destination builds each key from the move's login, and rebuilds the indexes that
// accounts share, so a batch cannot change another account. The records of each user mailbox follow those of the
// account, after a record of [mailboxKind] that names a login which the move has reserved.
//
// Message IDs are local to a cluster. The source numbers the IDs that an account's records mention from 1, in order.
// The destination reserves as many IDs of its own, so the order is kept and later mail sorts after the moved mail.
package records

import (
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Limits.
const (
	MaxIDs         = 1 << 23 // messages and history entries of an account; an export needs up to 16 bytes for each
	MaxRecords     = 2000    // in one Store
	MaxRecordBytes = 3 << 20
	purgeBatch     = 500 // records that one command deletes
	purgeLogins    = 20  // user mailboxes whose records one command deletes
)

// Txn is the transaction in which a command of this package is applied. Its spool.Txn must charge the quota without
// enforcing it, and must not update folders.
type Txn struct {
	*spool.Txn
	History *history.Writer
	MaxIDs  int // how often the command may call NewID
}

func (tx *Txn) directory() directory.Reader { return relay.Directory(tx.Tx, tx.Protocol) }

// mailboxKind is the Kind of the record that precedes those of a user mailbox. Its name is the mailbox's login.
const mailboxKind = "mailbox"

// Record is one record of an account, in a form that does not depend on the cluster.
type Record struct {
	_     struct{} `cbor:",toarray"`
	Kind  string   // a pattern in the table of kinds
	Name  []byte   // distinguishes the records of one kind
	Value []byte
}

// Size returns an upper bound on the size of the encoded record.
func (r *Record) Size() int { return len(r.Kind) + len(r.Name) + len(r.Value) + 16 }

// Count is a number of messages and their size in bytes.
type Count struct {
	Messages int64 `cbor:"1,keyasint,omitempty" json:"messages"`
	Bytes    int64 `cbor:"2,keyasint,omitempty" json:"bytes"`
}

func (c *Count) add(size int64) { c.Messages, c.Bytes = c.Messages+1, c.Bytes+size }

// Contents counts the mail and the history of an account and its user mailboxes.
type Contents struct {
	Queue      Count `cbor:"1,keyasint" json:"queue"`
	Mailbox    Count `cbor:"2,keyasint" json:"mailbox"`
	Quarantine Count `cbor:"3,keyasint" json:"quarantine"`
	Deleted    Count `cbor:"4,keyasint" json:"deleted"` // removed, bounced or deleted mail that can be restored
	History    int64 `cbor:"5,keyasint" json:"history"`
}

func (c *Contents) ofQueue(q spool.QueueName) *Count {
	switch {
	case q.IsMailbox():
		return &c.Mailbox
	case q.IsQuarantine():
		return &c.Quarantine
	}
	return &c.Queue
}

// Manifest describes an export, or what has been imported of it.
type Manifest struct {
	Export   string   `cbor:"1,keyasint" json:"export"` // distinguishes the attempts of one move
	Batches  int      `cbor:"2,keyasint" json:"batches"`
	Records  int64    `cbor:"3,keyasint" json:"records"`
	Checksum []byte   `cbor:"4,keyasint" json:"checksum"` // SHA-256, chained over the batches
	Contents Contents `cbor:"5,keyasint" json:"contents"`
}

// AddBatch adds the next batch to the number of records and the checksum.
func (m *Manifest) AddBatch(batch []Record) {
	h := sha256.New()
	h.Write(m.Checksum)
	for _, r := range batch {
		for _, field := range [][]byte{[]byte(r.Kind), r.Name, r.Value} {
			h.Write(binary.AppendUvarint(nil, uint64(len(field))))
			h.Write(field)
		}
	}
	m.Batches, m.Records, m.Checksum = m.Batches+1, m.Records+int64(len(batch)), h.Sum(nil)
}

// progress is the state of an import. It exists from the first staged body.
type progress struct {
	Manifest Manifest `cbor:"1,keyasint"` // Export is empty while no record can have been written

	Cleared  bool    `cbor:"2,keyasint,omitempty"` // the records of earlier attempts are gone
	IDs      int64   `cbor:"3,keyasint,omitempty"` // number of IDs in Runs
	Runs     []idRun `cbor:"4,keyasint,omitempty"`
	LastKind int     `cbor:"5,keyasint,omitempty"` // position of the last stored record; see importer.advance
	LastName []byte  `cbor:"6,keyasint,omitempty"`

	Rules map[rulebook.ID]rulebook.ID `cbor:"7,keyasint,omitempty"` // the new IDs of the account's rules

	Restarted bool `cbor:"8,keyasint,omitempty"` // an earlier export of the move may have been imported in part

	Mailbox        mail.Login `cbor:"9,keyasint,omitempty"`  // the user mailbox of the last stored record
	MailboxCleared mail.Login `cbor:"10,keyasint,omitempty"` // the last reserved mailbox whose former records are gone
}

// idRun is a series of consecutive IDs that one command has reserved. It extends to the next run.
type idRun struct {
	Number mail.ID   `cbor:"1,keyasint"` // the number in the export that First replaces
	First  mail.ID   `cbor:"2,keyasint"`
	At     mail.Time `cbor:"3,keyasint"`
}

// localID returns the ID for a number in the export, and when it was reserved. ok is false if there is none.
func (p *progress) localID(number mail.ID) (id mail.ID, at mail.Time, ok bool) {
	if number < 1 || number > mail.ID(p.IDs) {
		return 0, 0, false
	}
	after, _ := slices.BinarySearchFunc(p.Runs, number, func(r idRun, number mail.ID) int {
		if r.Number <= number {
			return -1
		}
		return 1
	})
	run := p.Runs[after-1]
	return run.First + number - run.Number, run.At, true
}

// progressTable treats a damaged record as absent, so that the import starts again.
var progressTable = kv.Table[progress]{Prefix: progressPrefix}

func moveKey(prefix string, ref move.Ref) []byte {
	return []byte(prefix + string(ref.Login) + "\x00" + string(ref.ID) + "\x00")
}

// Reader reads the records of imports.
type Reader struct{ R kv.Reader }

// Imports iterates over the moves that have staged anything here, and have not been finished.
func (r Reader) Imports(err *error) iter.Seq[move.Ref] {
	return kv.ScanFunc(r.R, kv.Prefix(progressPrefix), err, func(key, _ []byte) (*move.Ref, error) {
		login, id, _ := strings.Cut(strings.TrimSuffix(string(key[len(progressPrefix):]), "\x00"), "\x00")
		return &move.Ref{Login: mail.Login(login), ID: move.ID(id)}, nil
	})
}

// decode returns the value of a record, or mail.Broken.
func decode[T any](rec *Record) (value T, err error) {
	if err := kv.Decode(rec.Value, &value); err != nil {
		return value, mail.Failf(mail.Broken, "record %q of kind %q is damaged: %v", rec.Name, rec.Kind, err)
	}
	return value, nil
}

// rewrite decodes the value of a record, lets change modify it, and encodes it again.
func rewrite[T any](rec *Record, change func(*T) error) error {
	value, err := decode[T](rec)
	if err == nil {
		err = change(&value)
	}
	if err == nil {
		rec.Value = kv.Encode(value)
	}
	return err
}

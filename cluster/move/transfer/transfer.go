// Package transfer copies an account from one cluster to another. [Source] reads the account and [Destination] stores
// it. The caller carries the bytes between them, and drives the phases of package account/move.
//
// Bodies are copied first, while the account is in use. The records follow once it is closed. Every call can be
// repeated after a failure of either side. Package records defines what moves; see doc/design/account-moves.md.
package transfer

import (
	"context"
	"crypto/sha256"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/records"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Cluster is the running cluster. It is implemented by cluster.Node.
type Cluster interface {
	command.Proposer
	Identity() datadir.Identity
	Now() mail.Time
	Settings() machine.Settings
	Directory() directory.Reader
	Spool() spool.Reader
	StageMovedBodies(ctx context.Context, c records.StageBodies, data []byte) error
}

// The types that pass between the clusters.
type (
	// Body identifies a message body at the source.
	Body = records.Body
	// Count is a number of messages and their size.
	Count = records.Count
	// Manifest holds the counts and the checksum of an export.
	Manifest = records.Manifest
)

const (
	// batchBytes is the size at which a batch of records or bodies is complete. A batch is one command, and larger
	// ones would delay other mail.
	batchBytes = 512 << 10

	// MaxBatchBytes limits an encoded batch of records.
	MaxBatchBytes = batchBytes + records.MaxRecordBytes + 1<<10
)

// batch is a part of an export. It is encoded as CBOR, followed by the SHA-256 of that.
type batch struct {
	Login   mail.Login       `cbor:"1,keyasint"`
	Export  string           `cbor:"2,keyasint"`
	Number  int              `cbor:"3,keyasint"`
	IDs     int64            `cbor:"4,keyasint"`
	Records []records.Record `cbor:"5,keyasint"`
}

func (b *batch) encode() []byte {
	data := kv.Encode(b)
	sum := sha256.Sum256(data)
	return append(data, sum[:]...)
}

func decodeBatch(data []byte) (b batch, err error) {
	n := len(data) - sha256.Size
	if n < 0 || len(data) > MaxBatchBytes || sha256.Sum256(data[:n]) != [sha256.Size]byte(data[n:]) {
		return b, mail.Failf(mail.Invalid, "a batch of records was corrupted in transit")
	}
	if err := kv.Decode(data[:n], &b); err != nil {
		return b, mail.Failf(mail.Invalid, "a batch of records cannot be decoded; run the same version in both clusters: %v", err)
	}
	return b, nil
}

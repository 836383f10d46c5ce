package folders

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// State from a backup or a rescued node lacks the most recently assigned UIDs. If one of them were reused, a mail
// client that had seen it would mistake the new message for the old one and never fetch it. Such state is
// recognized by its different cluster ID, and all folders then skip their UIDs far ahead.

// uidEpoch records which cluster assigns UIDs, and since when.
type uidEpoch struct {
	Cluster   string    `cbor:"1,keyasint"`
	Since     mail.Time `cbor:"2,keyasint"`
	UIDOffset uint32    `cbor:"3,keyasint,omitempty"` // sum of all skips
}

// Each skip is minUIDSkip, plus one UID for every uidSkipInterval that the previous epoch lasted, because the same
// backup may be restored twice. At this rate, half of the UID space lasts 34 years.
const (
	minUIDSkip      = 1 << 20
	uidSkipInterval = time.Second / 2
)

func readEpoch(r kv.Reader) (e uidEpoch, err error) {
	_, err = readRecord(r, []byte(epochKey), &e)
	return e, err
}

// advance adds to f.UIDNext the skips that it does not include yet.
func (e *uidEpoch) advance(f *Folder) {
	f.UIDNext = UID(min(uint64(f.UIDNext)+uint64(e.UIDOffset-f.UIDOffset), uint64(MaxUID)))
	f.UIDOffset = e.UIDOffset
}

// IsFromOtherCluster reports whether the stored UIDs were assigned by a different cluster. If so, SetCluster must
// be proposed before mail is accepted.
func (r Reader) IsFromOtherCluster(cluster string) (bool, error) {
	e, err := readEpoch(r.R)
	if mail.IsUndecodable(err) {
		return true, nil
	}
	return e.Cluster != "" && e.Cluster != cluster, err
}

// SetCluster is the command that records which cluster now owns the state.
type SetCluster struct {
	Cluster string `cbor:"1,keyasint"`
}

// Apply records the cluster ID. If it replaces a different one, the UIDs of all folders skip ahead.
func (c SetCluster) Apply(tx *spool.Txn) error {
	e, err := readEpoch(tx.Tx)
	if mail.IsUndecodable(err) {
		e, err = repairEpoch(tx, err)
	}
	if err != nil || e.Cluster == c.Cluster {
		return err
	}
	if e.Cluster != "" {
		e.UIDOffset = uint32(min(uint64(e.UIDOffset)+minUIDSkip+uint64(tx.Now.Sub(e.Since)/uidSkipInterval), uint64(MaxUID)))
	}
	e.Cluster, e.Since = c.Cluster, tx.Now
	return tx.Tx.Set([]byte(epochKey), kv.Encode(e))
}

package folders

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Rows that come from a backup, or from a rescued node, do not know the last numbers that were given
// out. A mail program that has seen one would take new mail with it for the old message, and never
// fetch it. Such rows are those of a cluster with another ID; then all folders go on far ahead.

// uidEpoch is the cluster that gives out numbers.
type uidEpoch struct {
	Cluster   string    `cbor:"1,keyasint"`
	Since     mail.Time `cbor:"2,keyasint"`
	UIDOffset uint32    `cbor:"3,keyasint,omitempty"` // all leaps together
}

// A leap is so far, and further by the time that the era before has lasted: a backup may be restored
// twice. In 34 years that is half of all numbers.
const (
	minUIDSkip      = 1 << 20
	uidSkipInterval = time.Second / 2
)

func readEpoch(r kv.Reader) (e uidEpoch, err error) {
	_, err = readRecord(r, []byte(epochKey), &e)
	return e, err
}

// advance makes the leaps that a folder has not made yet.
func (e *uidEpoch) advance(f *Folder) {
	f.UIDNext = UID(min(uint64(f.UIDNext)+uint64(e.UIDOffset-f.UIDOffset), uint64(MaxUID)))
	f.UIDOffset = e.UIDOffset
}

// IsFromOtherCluster reports rows in which another cluster than this one has given out numbers. Then Restored
// is to be proposed before mail is taken.
func (r Reader) IsFromOtherCluster(cluster string) (bool, error) {
	e, err := readEpoch(r.R)
	if isCorrupt(err) {
		return true, nil
	}
	return e.Cluster != "" && e.Cluster != cluster, err
}

// SetCluster says which cluster has the rows now.
type SetCluster struct {
	Cluster string `cbor:"1,keyasint"`
}

// Apply leaps, if that is news.
func (c SetCluster) Apply(tx *spool.Txn) error {
	e, err := readEpoch(tx.Tx)
	if isCorrupt(err) {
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

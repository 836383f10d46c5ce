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

// era is the cluster that gives out numbers.
type era struct {
	Cluster string    `cbor:"1,keyasint"`
	Since   mail.Time `cbor:"2,keyasint"`
	Ahead   uint32    `cbor:"3,keyasint,omitempty"` // all leaps together
}

// A leap is so far, and further by the time that the era before has lasted: a backup may be restored
// twice. In 34 years that is half of all numbers.
const (
	leastLeap = 1 << 20
	leapEvery = time.Second / 2
)

func readEra(r kv.Reader) (e era, err error) {
	_, err = read(r, []byte(eraKey), &e)
	return e, err
}

// advance makes the leaps that a folder has not made yet.
func (e *era) advance(f *Folder) {
	f.Next = UID(min(uint64(f.Next)+uint64(e.Ahead-f.Ahead), uint64(LastUID)))
	f.Ahead = e.Ahead
}

// Foreign reports rows in which another cluster than this one has given out numbers. Then Restored
// is to be proposed before mail is taken.
func (r Reader) Foreign(cluster string) (bool, error) {
	e, err := readEra(r.R)
	if undecodable(err) {
		return true, nil
	}
	return e.Cluster != "" && e.Cluster != cluster, err
}

// Restored says which cluster has the rows now.
type Restored struct {
	Cluster string `cbor:"1,keyasint"`
}

// Apply leaps, if that is news.
func (c Restored) Apply(m *spool.Moves) error {
	e, err := readEra(m.Tx)
	if undecodable(err) {
		e, err = mendEra(m, err)
	}
	if err != nil || e.Cluster == c.Cluster {
		return err
	}
	if e.Cluster != "" {
		e.Ahead = uint32(min(uint64(e.Ahead)+leastLeap+uint64(m.Now.Sub(e.Since)/leapEvery), uint64(LastUID)))
	}
	e.Cluster, e.Since = c.Cluster, m.Now
	return m.Tx.Set([]byte(eraKey), kv.Encode(e))
}

package datadir

import (
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// Origin identifies the snapshot or backup from which the state was installed. ID is empty if there was none. The
// record is written atomically with that state.
type Origin struct {
	ID      string `cbor:"1,keyasint"` // snapshot ID
	Index   uint64 `cbor:"2,keyasint"` // snapshot index, after which the log restarts
	Term    uint64 `cbor:"3,keyasint"` // term of the entry at Index
	Applied uint64 `cbor:"4,keyasint"` // last entry included in the installed state
}

const originKey = spool.LocalPrefix + "stream"

// LoadOrigin reads the Origin record. It returns the zero value if there is none.
func LoadOrigin(r kv.Reader) (o Origin, err error) {
	v, err := spool.GetLocal(r, []byte(originKey))
	if err != nil || v == nil {
		return o, err
	}
	err = kv.Decode(v, &o)
	return o, err
}

// SupersedesLog reports whether a log with the given first index predates the installation. A log written afterward
// starts after the snapshot index.
func (o Origin) SupersedesLog(first uint64) bool { return first > 0 && first <= o.Index }

// explainsShortLog reports whether the installation explains a log that ends before the state: the state came from
// the snapshot, and no later entry has been applied. The log's current term must be at least the snapshot's, which
// rules out an older copy of the log, such as one from a backup.
func (o Origin) explainsShortLog(log raftlog.Bounds, applied uint64) bool {
	return o.ID != "" && o.Applied == applied && log.Term >= o.Term && (log.Last == 0 || o.SupersedesLog(log.First) || log.Last >= o.Index)
}

// Write stores the Origin record.
func (o Origin) Write(tx kv.Tx) error { return tx.Set([]byte(originKey), kv.Encode(o)) }

package datadir

import (
	"bsmtpd/cluster/raftlog"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// Origin is the stream that the rows were taken from; no ID: from none. Its row is
// exchanged along with them.
type Origin struct {
	ID      string `cbor:"1,keyasint"` // of the snapshot
	Index   uint64 `cbor:"2,keyasint"` // after which the log begins anew
	Term    uint64 `cbor:"3,keyasint"` // of that entry
	Applied uint64 `cbor:"4,keyasint"` // the rows held the entries up to this one
}

const originKey = spool.LocalPrefix + "stream"

// LoadOrigin reads it from its row.
func LoadOrigin(r kv.Reader) (o Origin, err error) {
	v, err := spool.GetLocal(r, []byte(originKey))
	if err != nil || v == nil {
		return o, err
	}
	err = kv.Decode(v, &o)
	return o, err
}

// SupersedesLog reports whether a log is of before the stream. What raft writes after it begins
// behind the snapshot.
func (o Origin) SupersedesLog(first uint64) bool { return first > 0 && first <= o.Index }

// explainsShortLog reports whether the stream is why the log ends before the rows: they came
// with it and not from this log, and nothing that came later was applied. term is the
// one in which this node takes part: a log of before the stream, as from a backup, is
// of an earlier one.
func (o Origin) explainsShortLog(log raftlog.Bounds, applied uint64) bool {
	return o.ID != "" && o.Applied == applied && log.Term >= o.Term && (log.Last == 0 || o.SupersedesLog(log.First) || log.Last >= o.Index)
}

// Write notes it in its row.
func (o Origin) Write(tx kv.Tx) error { return tx.Set([]byte(originKey), kv.Encode(o)) }

package datadir

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// The rows of this replica alone stand below own/ (spool/local.go), beside those of the
// spool these:
//
//	own/form           what was done to the rows of a directory of an earlier form: LocalFormat
//	own/shelf/<entry>  a file of the log that was kept when that was cut, by its first entry
//	own/stream         the snapshot of another node that these rows were taken from
//	own/flow<minute>   how much mail came and went in a minute of the last day: TrafficPrefix

// LocalFormatKey holds LocalFormat once the node-local records have been migrated; see package migrate.
const (
	LocalFormatKey = spool.LocalPrefix + "form"
	LocalFormat    = "1"
)

// TrafficPrefix begins the keys of what package traffic keeps. A release to which a
// directory goes back has no use for them.
const TrafficPrefix = spool.LocalPrefix + "flow"

// LocalRecords are those of a replica that has just taken its rows from a stream.
func LocalRecords(o Origin) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		_ = yield([]byte(LocalFormatKey), []byte(LocalFormat)) && yield([]byte(originKey), kv.Encode(o))
	}
}

package datadir

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// Node-local records, which are not replicated, have the key prefix own/. In addition to those of the spool
// (spool.RecordKinds and body.RecordKinds), they are:
//
//	own/form           LocalFormat, once the records of an older directory are migrated
//	own/prefetch       a prefetch.Marker, while the store may hold chunks of entries that are not applied yet
//	own/repair         pending repairs of message bodies; see package bodyrepair
//	own/shelf/<entry>  a retained segment, by its first index
//	own/stream         the Origin: the snapshot from which the state was installed

// LocalFormatKey holds LocalFormat once the node-local records have been migrated; see package migrate.
const (
	LocalFormatKey = spool.LocalPrefix + "form"
	LocalFormat    = "1"
)

// LocalRecords returns the initial node-local records for a state that is installed from a snapshot or backup.
func LocalRecords(o Origin) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		_ = yield([]byte(LocalFormatKey), []byte(LocalFormat)) && yield([]byte(originKey), kv.Encode(o))
	}
}

package machine

import (
	"bytes"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// stablePrefixes hold the records that every account has, but that mail does not change. In files of their own, they
// are not rewritten by the compactions that mail causes, and their lookups skip the newest files.
var stablePrefixes = []string{
	"A/", // accounts
	"D/", // domains
	"d/", // the index of domains
	"f/", // filter settings
	"z",  // audit logs
}

// messagesSplitKey lies between the index of messages by ID and the messages' records.
const messagesSplitKey = "m/"

// SplitKeys returns the keys at which the state store begins a new file. They keep the history, which makes up most
// of the records, out of the blocks that mail depends on. They also give the body chunks their own files, which a
// snapshot installation leaves in place. Finally, they separate records that a salvage restores from each other.
func SplitKeys() [][]byte {
	chunksFrom, chunksTo := body.ChunkKeyRange()
	keys := [][]byte{HistoryKeys().From, removedAccountKeys().From, HistoryKeys().To, chunksFrom, chunksTo, body.RemoteSplitKey(), []byte(messagesSplitKey)}
	for _, prefix := range stablePrefixes {
		r := kv.Prefix(prefix)
		keys = append(keys, r.From, r.To)
	}
	slices.SortFunc(keys, bytes.Compare)
	return keys
}

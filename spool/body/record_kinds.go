package body

import "bsmtpd/internal/record"

const (
	refCountPrefix    = "B/"     // refCount; omitted for a body with one chunk and one reference
	chunkPrefix       = "b/"     // chunk n of a body, or its LogPos (chunk.go)
	stagedPrefix      = "g/"     // empty: index of staged bodies by expiry
	logIndexPrefix    = "own/s/" // empty: index of chunks other than the first by Raft log entry
	objectStoreKey    = "Os"     // ObjectStore
	remoteTotalsKey   = "Ot"     // RemoteTotals
	packPrefix        = "Op/"    // Pack
	reservedPrefix    = "Or/"    // the chunks that a pending pack has reserved
	remoteChunkPrefix = "Oc/"    // RemoteChunk, or only the number of the pending pack that has reserved it
	packIndexPrefix   = "Oi/"    // RemoteChunk: index of remote chunks by location
	summaryPrefix     = "Oh/"    // summary of a body whose first chunk is remote or reserved
	copyPrefix        = "Oa/"    // copy of the ObjectStore, or of a Pack when its state last changed; only for a salvage

	kindName = "bodies"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfCluster(refCountPrefix, "<body>", kindName, 1, record.Harmless),
	record.OfCluster(chunkPrefix, "<body><n>", kindName, 1, record.Reported),
	record.OfCluster(stagedPrefix, "<time><body>", kindName, 1, record.Harmless),
	record.OfNode(logIndexPrefix, "<entry><body><n>", kindName, 1, record.Harmless),

	// The object store (remote.go). A salvage restores these records from each other, and reports what it cannot restore.
	record.OfCluster(objectStoreKey, "", kindName, 21, record.Harmless),
	record.OfCluster(remoteTotalsKey, "", kindName, 21, record.Harmless),
	record.OfCluster(packPrefix, "<pack>", kindName, 21, record.Harmless),
	record.OfCluster(reservedPrefix, "<pack>", kindName, 21, record.Harmless),
	record.OfCluster(remoteChunkPrefix, "<body><n>", kindName, 21, record.Harmless),
	record.OfCluster(packIndexPrefix, "<pack><offset>", kindName, 21, record.Harmless),
	record.OfCluster(summaryPrefix, "<body>", kindName, 21, record.Harmless),
	record.OfCluster(copyPrefix, "<key>", kindName, 21, record.Harmless),
}

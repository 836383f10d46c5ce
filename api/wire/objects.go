package wire

import "time"

// The values of ObjectStore.Mode.
const (
	ObjectsOff      = "off"
	ObjectsOn       = "on"
	ObjectsDraining = "draining"
)

// ObjectStore is the state of the cluster's object storage.
type ObjectStore struct {
	Mode       string    `json:"mode" doc:"off, on or draining"`
	Since      time.Time `json:"since,omitzero" doc:"When the mode last changed"`
	Location   string    `json:"location,omitempty" doc:"Where the store was enabled"`
	Configured string    `json:"configured,omitempty" doc:"The location in the configuration of the node that answers"`

	RemoteBytes  int64 `json:"remote_bytes" doc:"Size of the mail that is only in the store"`
	RemoteChunks int64 `json:"remote_chunks" doc:"Number of chunks of that mail. Most messages have one."`
	StoredBytes  int64 `json:"stored_bytes" doc:"Size of all objects, after compression and including deleted mail"`
	LiveBytes    int64 `json:"live_bytes" doc:"The part of stored_bytes that is still needed"`
	Packs        int64 `json:"packs" doc:"Number of objects"`
	DamagedPacks int64 `json:"damaged_packs" doc:"Number of needed objects that are known to be missing or corrupt"`
	DrainBytes   int64 `json:"drain_bytes,omitempty" doc:"remote_bytes at the start of the drain"`

	WaitingBytes     int64     `json:"waiting_bytes" doc:"Estimated size of the local mail that is due for upload"`
	UnreadableChunks int       `json:"unreadable_chunks,omitempty" doc:"Chunks that an upload, compaction or drain could not read"`
	Paused           string    `json:"paused,omitempty" doc:"Why the drain is waiting"`
	Error            string    `json:"error,omitempty" doc:"Why the background work fails, or why its progress is unknown"`
	ErrorSince       time.Time `json:"error_since,omitzero"`
	Compacting       bool      `json:"compacting,omitempty" doc:"A requested compaction is running"`
	CompactError     string    `json:"compact_error,omitempty" doc:"Why the last requested compaction failed"`

	Nodes []ObjectStoreNode `json:"nodes"`
}

// ObjectStoreNode reports whether one node can reach the object store.
type ObjectStoreNode struct {
	Node      string `json:"node"`
	Location  string `json:"location,omitempty" doc:"The location in the node's configuration"`
	Error     string `json:"error,omitempty" doc:"Why the node cannot use the store"`
	FreeBytes int64  `json:"free_bytes" doc:"Free space on the node's disk"`
}

// DrainObjects is the request to move all mail from the object store back to the nodes.
type DrainObjects struct {
	Force bool `json:"force,omitempty" doc:"Start even if the mail does not fit on every node's disk"`
}

// Package cluster replicates the server's state with Raft: it orders commands, applies them and elects the leader.
// Code for replication, membership and the data directory belongs in this folder.
//
// [Open] starts a [Node], which is configured by [Options] and reports on the cluster with [MemberStatus]. A Node
// combines hashicorp/raft, the log on disk, the proposer that batches commands into log entries, and snapshots.
// Code that needs no Node is in a sub-package:
//
//	atrest         encryption at rest: keys, state files and backups
//	barrier        shares one read barrier among many callers
//	bodyrepair     replaces damaged or missing message bodies with copies from other members
//	bodystore      reads message bodies from the log and from retained segments
//	bodysync       transfers message bodies between members, for catch-up and repair
//	bootstrap      creates or joins a cluster before the first start
//	clock          cluster time, which never goes backwards
//	datadir        layout and consistency checks of the data directory
//	dump           the whole state as a stream, for a follower or a backup
//	fulldisk       monitors free disk space, and waits for space or file descriptors
//	install        replaces a follower's state with a snapshot, keeping the bodies that it holds
//	keysource      loads and monitors the key file or key command for encryption at rest
//	leadership     transfers leadership on request, from any member
//	link           TLS transport between nodes
//	logadapter     passes the log output of Pebble and Raft to slog
//	lostmail       names the messages whose bodies are unreadable
//	machine        the state machine: applies commands identically on every replica
//	membership     member records and join tokens
//	migrate        data directory upgrades and downgrades, and the index of all such code
//	objcache       reads message bodies from the object store, with a cache and prefetching
//	objimport      writes the bodies of a backup to a new object store during a restore
//	objrepair      records missing and corrupt objects, and restores their mail from backups
//	objscan        reads remote bodies in bulk, for backups and verification
//	offload        moves message bodies to an object store and back
//	pacing         when a node submits its next batch of commands
//	pack           many chunks in one immutable object, compressed, encrypted and readable by range
//	partial        restores one account, folder or message from a backup into the running cluster
//	pki            built-in certificate authority
//	prefetch       bodies that a follower stores ahead of a snapshot
//	raftlog        the Raft log on disk
//	rafttransport  Raft's network transport, with early commit notification and pipelining
//	repository     incremental backups in a directory or an object store
//	reclaim        decides when an idle node frees the space of deleted mail
//	snapshots      local snapshots, and those received from another node
//	traffic        per-minute message counts for the last day
//	transfer       copies an account to another cluster; transfer/records holds its state and commands
//
// A Node consists of components. Each embeds the component to its left, and can access only that chain:
//
//	base ─ store ┬ bodies ─ encryption
//	             └ network ─ members ┬ logGuard
//	                                 └ leaderState ─ clockSync ─ proposer ┬ membershipReconciler
//	                                                                      ├ comparer
//	                                                                      └ recovery
//
// The Raft log also stores the message bodies. Before a segment is truncated, it is retained, or its live bodies
// are copied out to the state store (bodies.go).
//
// Its files, by topic:
//
//	node lifecycle               node base close metrics
//	storage and corruption       store damage repair
//	message bodies in the log    bodies bodies_retained bodies_expiry bodies_rekey bodies_reclaim
//	encryption at rest           encryption
//	applying log entries         fsm
//	proposing commands           commands commands_spool intake protocol propose outbox forward
//	consistent reads and lag     freshness
//	RPCs between nodes           rpc
//	membership and addresses     members members_auth members_address join standalone
//	certificates and the CA      identity certificates
//	reconciliation and status    members_reconcile status
//	Raft and leadership          raft raft_transport leader leaderless resign
//	cluster time                 clock_sync
//	restarts with old data       peer_logs rollback
//	divergence and resync        diverged diverged_requeue resync
//	replica comparison           compare
//	snapshots and backups        snapshot backup backup_source snapshot_install catchup
//	rescue and downgrade         rescue downgrade
//	mixed-version tests          next
package cluster

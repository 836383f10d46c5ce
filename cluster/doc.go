// Package cluster replicates the server's state with Raft: it orders commands, applies them and elects the leader.
// Code for replication, membership and the data directory belongs in this folder.
//
// [Open] starts a [Node], which is configured by [Options] and reports on the cluster with [MemberStatus]. A Node
// combines hashicorp/raft, the log on disk, the proposer that batches commands into log entries, and snapshots.
// Code that needs no Node is in a sub-package:
//
//	machine          the state machine: applies commands identically on every replica
//	schema           the list of record kinds that the state packages declare
//	traffic          per-minute message counts for the last day
//
//	consensus/       the Raft log, its transport and snapshots
//	  barrier        shares one read barrier among many callers
//	  clock          cluster time, which never goes backwards
//	  dump           the whole state as a stream, for a follower or a backup
//	  install        replaces a follower's state with a snapshot, keeping the bodies that it holds
//	  leadership     transfers leadership on request, from any member
//	  logadapter     passes the log output of Pebble and Raft to slog
//	  pacing         when a node submits its next batch of commands
//	  raftlog        the Raft log on disk
//	  rafttransport  Raft's network transport, with early commit notification and pipelining
//	  snapshots      local snapshots, and those received from another node
//
//	members/         who belongs to the cluster, and how members connect
//	  bootstrap      creates or joins a cluster before the first start
//	  link           TLS transport between nodes
//	  membership     member records and join tokens
//	  pki            built-in certificate authority
//
//	disk/            a node's data directory
//	  atrest         encryption at rest: keys, state files and backups
//	  datadir        layout and consistency checks of the data directory
//	  fulldisk       monitors free disk space, and waits for space or file descriptors
//	  keysource      loads and monitors the key file or key command for encryption at rest
//	  migrate        data directory upgrades and downgrades, and the index of all such code
//
//	bodies/          message bodies on the members' disks
//	  bodyrepair     replaces damaged or missing message bodies with copies from other members
//	  bodystore      reads message bodies from the log and from retained segments
//	  bodysync       transfers message bodies between members, for catch-up and repair
//	  lostmail       names the messages whose bodies are unreadable
//	  prefetch       bodies that a follower stores ahead of a snapshot
//	  reclaim        decides when an idle node frees the space of deleted mail
//
//	objects/         message bodies in an object store
//	  objcache       reads message bodies from the object store, with a cache and prefetching
//	  objimport      writes the bodies of a backup to a new object store during a restore
//	  objrepair      records missing and corrupt objects, and restores their mail from backups
//	  objscan        reads remote bodies in bulk, for backups and verification
//	  offload        moves message bodies to an object store and back
//	  pack           many chunks in one immutable object, compressed, encrypted and readable by range
//
//	backup/          incremental backups and partial restores
//	  partial        restores one account, folder or message from a backup into the running cluster
//	  repository     incremental backups in a directory or an object store
//
//	move/            account moves between clusters
//	  records        exports and imports an account's records
//	  transfer       copies an account to another cluster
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

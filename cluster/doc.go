// Package cluster replicates the server's state with Raft: it orders commands, applies them and elects the leader.
// Code for replication, membership and the data directory belongs in this folder.
//
// [Open] starts a [Node], which is configured by [Options] and reports on the cluster with [MemberStatus]. A Node
// combines hashicorp/raft, the log on disk, the proposer that batches commands into log entries, and snapshots.
// Code that needs no Node is in a sub-package:
//
//	machine          the state machine: applies commands identically on every replica
//	dryrun           applies commands to a private view of the state
//	ownership        decides which of several copies of a cluster may change its backups, moves and objects
//	ownership/claims the replicated records of that package
//	schema           the list of record kinds that the state packages declare
//	traffic          per-minute message counts for the last day
//
// Folder consensus holds the Raft log, its transport and snapshots:
//
//	consensus/barrier        shares one read barrier among many callers
//	consensus/clock          cluster time, which never goes backwards
//	consensus/dump           the whole state as a stream, for a follower or a backup
//	consensus/health         finds degraded nodes, and decides when a degraded leader hands over
//	consensus/install        replaces a follower's state with a snapshot, keeping the bodies that it holds
//	consensus/leadership     transfers leadership on request, from any member
//	consensus/logadapter     passes the log output of Pebble and Raft to slog
//	consensus/pacing         when a node submits its next batch of commands
//	consensus/raftlog        the Raft log on disk
//	consensus/rafttransport  Raft's network transport, with early commit notification and pipelining
//	consensus/snapshots      local snapshots, and those received from another node
//
// Folder members holds the membership and the connections between members:
//
//	members/bootstrap        creates or joins a cluster before the first start
//	members/link             TLS transport between nodes
//	members/membership       member records and join tokens
//	members/pki              built-in certificate authority
//
// Folder disk manages a node's data directory:
//
//	disk/atrest              encryption at rest: keys, state files and backups
//	disk/datadir             layout and consistency checks of the data directory
//	disk/fulldisk            monitors free disk space, and waits for space or file descriptors
//	disk/keysource           loads and monitors the key file or key command for encryption at rest
//	disk/migrate             data directory upgrades
//
// Folder bodies manages message bodies on the members' disks:
//
//	bodies/bodyrepair        replaces damaged or missing message bodies with copies from other members
//	bodies/bodystore         reads message bodies from the log and from retained segments
//	bodies/bodysync          transfers message bodies between members, for catch-up and repair
//	bodies/lostmail          names the messages whose bodies are unreadable
//	bodies/prefetch          bodies that a follower stores ahead of a snapshot
//	bodies/reclaim           decides when an idle node frees the space of deleted mail
//
// Folder objects manages message bodies in an object store:
//
//	objects/objcache         reads message bodies from the object store, with a cache and prefetching
//	objects/objimport        writes the bodies of a backup to a new object store during a restore
//	objects/objrepair        records missing and corrupt objects, and restores their mail from backups
//	objects/objscan          reads remote bodies in bulk, for backups and verification
//	objects/offload          moves message bodies to an object store and back
//	objects/pack             many chunks in one immutable object, compressed, encrypted and readable by range
//
// Folder backup holds incremental backups and partial restores:
//
//	backup/partial           restores one account, folder or message from a backup into the running cluster
//	backup/repository        incremental backups in a directory or an object store
//
// Folder move moves accounts between clusters:
//
//	move/records             exports and imports an account's records
//	move/transfer            copies an account to another cluster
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
//	proposing commands           commands commands_spool intake logins settings protocol propose outbox forward
//	consistent reads and lag     freshness
//	RPCs between nodes           rpc
//	membership and addresses     members members_auth members_address join standalone
//	certificates and the CA      identity certificates
//	reconciliation and status    members_reconcile members_quorum status
//	Raft and leadership          raft raft_transport foreign_text leader leaderless resign health
//	cluster time                 clock_sync
//	restarts with old data       peer_logs rollback
//	divergence and resync        diverged diverged_requeue resync
//	replica comparison           compare
//	snapshots and backups        snapshot backup backup_source snapshot_install catchup
//	rollback window              finalize
//	rescue                       rescue
package cluster

// Package cluster replicates the server's state with Raft: it orders commands, applies them and
// elects the leader. Code for replication, membership and the data directory belongs in this folder.
//
// [Node] combines hashicorp/raft, the log on disk, the proposer that batches commands into log
// entries, and snapshots. Code that needs no Node is in a sub-package:
//
//	atrest         encryption at rest: keys, state files and backups
//	barrier        shares one read barrier among many callers
//	bodystore      reads message bodies from the log and from retained segments
//	bootstrap      creates or joins a cluster before the first start
//	clock          cluster time, which never goes backwards
//	datadir        layout and consistency checks of the data directory
//	dump           the whole state as a stream, for a follower or a backup
//	fulldisk       monitors free disk space, and waits for space or file descriptors
//	keysource      loads and monitors the key file or key command for encryption at rest
//	leadership     transfers leadership on request, from any member
//	link           TLS transport between nodes
//	logadapter     passes the log output of Pebble and Raft to slog
//	machine        the state machine: applies commands identically on every replica
//	membership     member records and join tokens
//	migrate        data directory upgrades and downgrades, and the index of all such code
//	pki            built-in certificate authority
//	raftlog        the Raft log on disk
//	rafttransport  Raft's network transport, with early commit notification
//	snapshots      local snapshots, and those received from another node
//	traffic        per-minute message counts for the last day
//
// A Node is made of parts, each of which sees only those that it stands on:
//
//	ground ─ store ┬ bodies ─ encryption
//	               └ network ─ members ┬ memory
//	                                   └ lead ─ clocks ─ proposer ┬ steward
//	                                                              └ comparing
//
// The log is also where the text of mail stands. Before a part of it is cut,
// what is still needed of that is brought home into the rows (bodies.go).
//
// Its files, by what they are about:
//
//	a node from start to end     node ground close metrics
//	the data directory           store damage repair
//	the texts of mail in it      bodies bodies_tidy bodies_aged bodies_keys
//	encryption at rest           encryption
//	from the log into the rows   fsm
//	commands on their way        commands commands_spool intake levels propose outbox forward
//	reading what is true now     fresh
//	calls between nodes          network
//	who is a member, and where   members members_unknown members_moved admit
//	certificates are renewed     members_keys certificates
//	what follows from members    steward status
//	who leads                    raft raft_transport lead leaderless resign
//	what time it is              clocks
//	who came back with old data  logs_seen logs_forgotten
//	divergence and resync        diverged diverged_requeue resync
//	do all have the same rows?   compare
//	all rows at once             snapshot copies install catchup
//	a directory without a node   rescue downgrade
//	tests of mixed builds        next
package cluster

// Package cluster replicates the server's state with Raft: it orders commands, applies them and
// elects the leader. Code for replication, membership and the data directory belongs in this folder.
//
// [Node] combines hashicorp/raft, the log on disk, the proposer that batches commands into log
// entries, and snapshots. Code that needs no Node is in a sub-package:
//
//	atrest      encryption at rest: keys, state files and backups
//	barrier     shares one read barrier among many callers
//	bodystore   reads message bodies from the log and from retained segments
//	clock       cluster time, which never goes backwards
//	datadir     layout and consistency checks of the data directory
//	dump        the whole state as a stream, for a follower or a backup
//	fulldisk    monitors free disk space, and waits for space or file descriptors
//	keysource   loads and monitors the key file or key command for encryption at rest
//	leadership  transfers leadership on request, from any member
//	link        TLS transport between nodes
//	machine     the state machine: applies commands identically on every replica
//	membership  member records and join tokens
//	pki         built-in certificate authority
//	raftlog     the Raft log on disk
//	snapshots   local snapshots, and those received from another node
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
//	a node from start to end     node ground close metrics logger
//	the data directory           store damage repair repair_cleanup
//	the texts of mail in it      bodies bodies_tidy bodies_aged bodies_keys
//	encryption at rest           encryption encryption_rewrite
//	from the log into the rows   fsm flow
//	commands on their way        commands ages people collect listed announce access dnswatch events mailbox mirror rules screened removed_domains levels propose outbox forward arrivals
//	reading what is true now     fresh
//	calls between nodes          network
//	who is a member, and where   members members_file members_unknown members_moved admit join
//	certificates are renewed     members_keys renew rotate
//	what follows from members    steward status
//	who leads                    raft raft_transport lead leaderless resign
//	what time it is              clocks
//	who came back with old data  logs_seen logs_forgotten logs_missing
//	divergence and resync        logs_applied diverged diverged_requeue resync
//	do all have the same rows?   compare
//	all rows at once             snapshot copies install install_again catchup
//	a directory without a node   rescue downgrade
//	tests of mixed builds        next
package cluster

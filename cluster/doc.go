// Package cluster agrees on the order of commands, applies them, and says who
// leads.
//
// What a command does is the business of cluster/machine: the same entries make the same
// rows on every replica. Node is what stands around that: hashicorp/raft, the log on disk
// (cluster/raftlog), the proposer that gathers commands into entries, and snapshots.
//
// What needs no Node has a folder of its own:
//
//	cluster/machine    what a command does: the same on every node, to the byte
//	cluster/membership     who is a member: their rows, and the commands that change them
//	cluster/pki      certificates and tokens
//	cluster/link       the one port between nodes
//	cluster/raftlog    the log on disk
//	cluster/fulldisk   what waits until there is room
//	cluster/atrest     encryption at rest: the keys, files of rows, backups
//	cluster/datadir    what stands in a data directory, and whether it belongs together
//	cluster/bodystore      the texts of mail, read from the log and from what was kept of it
//	cluster/dump    a copy of all rows as a stream, for a follower or a backup
//	cluster/snapshots  what is promised of the rows, and those that another node sends
//	cluster/clock      the time by which a node decides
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
//	the data directory           store
//	the texts of mail in it      bodies bodies_tidy bodies_aged bodies_keys
//	encryption at rest           encryption encryption_rewrite
//	from the log into the rows   fsm flow
//	commands on their way        commands ages people collect listed announce access dnswatch events mailbox mirror rules levels propose outbox forward arrivals
//	reading what is true now     fresh
//	calls between nodes          network
//	who is a member, and where   members members_file members_unknown members_moved admit join
//	certificates are renewed     members_keys renew rotate
//	what follows from members    steward status
//	who leads                    raft raft_transport lead leaderless resign
//	what time it is              clocks
//	who came back with old data  logs_seen logs_forgotten
//	do all have the same rows?   compare
//	all rows at once             snapshot copies install install_again
//	a directory without a node   rescue downgrade
//	tests of mixed builds        next
package cluster

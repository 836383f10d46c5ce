// Package bodysync transfers message bodies between the members of a cluster, separately from the state that refers
// to them. A follower uses it to catch up, and any member to repair a damaged body.
//
// [Server] lists and sends this node's chunks, and [Client] requests them. A catch-up has these steps:
//
//  1. The leader asks the follower to prepare for a snapshot, and waits ([Client.AwaitPrepared]).
//  2. The [Follower] compares the leader's chunks with its own, and stores the missing ones in its live state store.
//     It repeats this for the mail that has arrived meanwhile, and then reports its [Coverage].
//  3. The leader sends a snapshot with references in place of the covered chunks. [Pins] keeps its log until the
//     follower has caught up.
//
// A new leader may have applied fewer entries than the previous one, and need this follower to commit more. The
// follower then installs that leader's earlier state, and receives the rest from the log.
//
// [Progress] describes a catch-up for the operator. See doc/design/cluster.md.
package bodysync

package cluster

import "strings"

// This file reads the errors of hashicorp/raft, whose transport carries the error of an RPC only as text.

// divergedResponse is a value of the protocol between nodes, and must not change.
const divergedResponse = "this node has diverged from the cluster"

// isDivergedResponse reports whether a Raft RPC has failed with the follower's errDiverged.
func isDivergedResponse(err error) bool {
	return err != nil && strings.Contains(err.Error(), divergedResponse)
}

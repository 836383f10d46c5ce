package simtest

import (
	"reflect"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
)

// falseAckTransport is a Raft transport that treats a missing response as success, so that the leader commits
// entries that no follower has.
type falseAckTransport struct {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// falseAckTimeout is how long falseAckTransport waits for a real response.
const falseAckTimeout = time.Second

// AppendEntries implements raft.Transport.
func (t falseAckTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	response := make(chan *raft.AppendEntriesResponse, 1)
	go func() {
		var r raft.AppendEntriesResponse
		if t.Transport.AppendEntries(id, target, args, &r) == nil {
			response <- &r
		}
	}()
	select {
	case r := <-response:
		*resp = *r
	case <-time.After(falseAckTimeout):
		*resp = raft.AppendEntriesResponse{RPCHeader: args.RPCHeader, Term: args.Term, LastLog: args.PrevLogEntry + uint64(len(args.Entries)), Success: true}
	}
	return nil
}

// installFalseAcks wraps the node's Raft transport in a falseAckTransport. Production code does not expose the
// transport, so it is replaced through reflection while all goroutines are idle.
func (n *Node) installFalseAcks() {
	if n.isDown() {
		return
	}
	synctest.Wait()
	field := reflect.ValueOf(n.proc.node.Cluster()).Elem().FieldByName("raft").Elem().FieldByName("trans")
	trans := (*raft.Transport)(unsafe.Pointer(field.UnsafeAddr()))
	if _, ok := (*trans).(falseAckTransport); !ok {
		*trans = falseAckTransport{*trans, (*trans).(raft.WithPreVote), (*trans).(raft.WithClose)}
	}
}

package simtest

import (
	"reflect"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
)

// falseAckTransport is the transport of a leader that takes silence for a yes: what nobody else has
// counts as committed.
type falseAckTransport struct {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// falseAckTimeout is how long it waits for an answer.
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

// installFalseAcks gives the node's raft the transport of a falseAckTransport. No production code hands
// its own out, so it is taken from raft by force, while all goroutines rest.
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

package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// StableStore keeps raft's term and vote beside the log. raft panics where a term cannot be saved,
// which would end the process in the middle of its orderly stop: a node whose log
// could not be written loses its lead, and stands for election again at once.
//
// So a failure is told to the node, which must stop, and raft goes on. That is
// safe: a vote that cannot be saved is still not given, and a failed node adds
// nothing to its log, nor does one that has given up waiting for room.
type StableStore struct{ *Log }

var _ raft.StableStore = StableStore{}

// SetUint64 implements raft.StableStore.
func (s StableStore) SetUint64(key []byte, value uint64) error {
	if err := s.WAL.SetUint64(key, value); err != nil && !s.opts.Retrier.AbortIfStopping(err) {
		s.opts.Fail(fmt.Errorf("save the Raft term: %w", err))
	}
	return nil
}

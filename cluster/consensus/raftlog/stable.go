package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// StableStore stores Raft's term and vote in the log's meta file.
//
// Raft panics if it cannot save a term. That would kill the process during an orderly shutdown, because a node that
// cannot write its log loses leadership and immediately starts an election. SetUint64 therefore reports a failure
// to the node, which must stop, and returns success to Raft. This is safe: a vote that cannot be saved is still not
// granted, and a node appends nothing to its log once it has failed or has given up waiting for disk space.
type StableStore struct{ *Log }

var _ raft.StableStore = StableStore{}

// SetUint64 implements raft.StableStore.
func (s StableStore) SetUint64(key []byte, value uint64) error {
	if err := s.WAL.SetUint64(key, value); err != nil && !s.opts.Retrier.AbortIfStopping(err) {
		s.opts.Fail(fmt.Errorf("save the Raft term: %w", err))
	}
	return nil
}

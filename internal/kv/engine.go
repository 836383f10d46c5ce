package kv

import "github.com/cockroachdb/pebble/v2"

// opaque is the type of a field that hides one of pebble's types from the importers of this package.
//
// The compiler instantiates each generic type that it can reach from an imported type, through fields, method
// signatures and inlined functions, even unexported ones. For pebble's types, that takes seconds in every package that
// mentions a Store. So the accessors below are never inlined, and a function whose signature has such a type is not a
// method of an exported type. TestArchitectureRules in cmd/bsmtpd checks the result.
type opaque any

// engine holds the parts of a Store that refer to pebble's types.
type engine struct {
	db     *pebble.DB
	live   liveView
	sparse *sparseIndex
	blobs  *blobPolicy
}

//go:noinline
func engineOf(s *Store) *engine { return s.engine.(*engine) }

//go:noinline
func snapshotOf(s *Snapshot) *pebble.Snapshot { return s.snapshot.(*pebble.Snapshot) }

//go:noinline
func batchOf(tx *Batch) *pebble.Batch { return tx.batch.(*pebble.Batch) }

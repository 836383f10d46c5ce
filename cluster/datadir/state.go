package datadir

import (
	"errors"
	"runtime"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2"
)

// OpenState opens the state database beside the caller: after an error that
// pebble cannot undo its logger ends the goroutine.
func OpenState(fsys host.FS, dir string, log pebble.Logger, o kv.Options) (*kv.Store, error) {
	var db *kv.Store
	err := errors.New("cannot open the state store")
	done := make(chan struct{})
	o.Logger, o.Splits = log, machine.SplitKeys()
	go func() {
		defer close(done)
		db, err = kv.Open(fsys.PathJoin(dir, StateDir), o)
	}()
	<-done
	return db, err
}

// DiscardLogger is a log of pebble's that nobody reads.
type DiscardLogger struct{}

func (DiscardLogger) Infof(string, ...any)  {}
func (DiscardLogger) Errorf(string, ...any) {}
func (DiscardLogger) Fatalf(string, ...any) { runtime.Goexit() }

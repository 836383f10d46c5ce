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
func OpenState(files host.FS, dir string, log pebble.Logger, o kv.Options) (*kv.Store, error) {
	var db *kv.Store
	err := errors.New("cannot open the state store")
	done := make(chan struct{})
	o.Logger, o.Splits = log, machine.Splits()
	go func() {
		defer close(done)
		db, err = kv.Open(files.PathJoin(dir, StateDir), o)
	}()
	<-done
	return db, err
}

// Quiet is a log of pebble's that nobody reads.
type Quiet struct{}

func (Quiet) Infof(string, ...any)  {}
func (Quiet) Errorf(string, ...any) {}
func (Quiet) Fatalf(string, ...any) { runtime.Goexit() }

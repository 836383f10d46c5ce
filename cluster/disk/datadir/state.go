package datadir

import (
	"errors"
	"runtime"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2"
)

// OpenState opens the state store. It does so in a separate goroutine, because the logger ends the calling
// goroutine after a fatal Pebble error.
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

// DiscardLogger is a Pebble logger that discards all output. Its Fatalf ends the goroutine.
type DiscardLogger struct{}

func (DiscardLogger) Infof(string, ...any)  {}
func (DiscardLogger) Errorf(string, ...any) {}
func (DiscardLogger) Fatalf(string, ...any) { runtime.Goexit() }

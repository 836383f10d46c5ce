package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/fulldisk"
	"bsmtpd/cluster/logadapter"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
)

// base is what all parts of a node stand on.
type base struct {
	opts        Options
	host        host.Host
	identity    datadir.Identity
	dataKeys    *atrest.Keys // never nil: encryption may be switched on while the node runs
	log         *slog.Logger
	metrics     metrics
	diskRetrier *fulldisk.Retrier
	damage      damageStats

	identityLock chan struct{} // 1 deep: holds a token while the identity on the disk is changed

	ctx     context.Context // ends when Close begins
	cancel  context.CancelFunc
	stop    chan struct{} // closed then
	started chan struct{} // closed when calls can be answered
	wg      sync.WaitGroup

	failMu  sync.Mutex
	failErr error         // why the node must stop; set once
	failing chan struct{} // closed when failed is set
}

// fail notes that the node must stop, and tells Options.Fatal the first time.
func (n *base) fail(err error) {
	var advice string
	if kv.IsDamage(err) && n.Failed() == nil {
		advice, _ = n.requestRepair(err)
	}
	n.failMu.Lock()
	first := n.failErr == nil
	full := fulldisk.IsFull(err)
	switch {
	case kv.IsDamage(err):
		err = fmt.Errorf("%w; %s", err, advice)
	case full:
		err = fmt.Errorf("%w; nothing is lost: free some space on the file system of %s, and start the node again", err, n.opts.Dir)
	}
	if first {
		n.failErr = err
		close(n.failing)
	}
	n.failMu.Unlock()
	if first {
		msg := "the node must stop: its disk or Raft log has failed"
		switch {
		case full:
			msg = "the node must stop: the disk is full"
		case errors.Is(err, errDiverged):
			msg = "the node must restart: it has diverged from the cluster"
		case errors.Is(err, machine.ErrBuildTooOld):
			msg = "the node must stop: this build is too old for its cluster; its data is intact"
		}
		n.log.Error(msg, "error", err)
		if n.opts.OnFatal != nil {
			n.opts.OnFatal(err)
		}
	}
}

// Failed is why the node must stop, or nil.
func (n *base) Failed() error {
	n.failMu.Lock()
	defer n.failMu.Unlock()
	return n.failErr
}

// Identity says whose data directory this is.
func (n *base) Identity() datadir.Identity { return n.identity }

// updateIdentity changes it on the disk. That in memory stays as it was at the start.
func (n *base) updateIdentity(change func(*datadir.Identity)) error {
	n.identityLock <- struct{}{}
	defer func() { <-n.identityLock }()
	id, fresh, err := datadir.LoadIdentity(n.host, n.opts.Dir, n.opts.Node, false)
	if err == nil && fresh {
		err = fmt.Errorf("data directory %s no longer exists", n.opts.Dir)
	}
	if err != nil {
		return err
	}
	change(&id)
	return datadir.WriteIdentity(n.host, n.opts.Dir, id)
}

// ResourceShortage is why the node cannot write now although its disk works: no room, or no
// file descriptor. nil: it can.
func (n *base) ResourceShortage() error { return n.diskRetrier.WriteError() }

// damageStats counts the failed reads of the state store and the log since the start, and keeps
// the latest for the status. Each reader also gets its own error.
type damageStats struct {
	found chan struct{} // 1 deep: wakes repairLoop

	mu     sync.Mutex // guards the rest
	count  int64
	last   *kv.DamageError
	logged time.Time
}

// damageLogInterval bounds how often damage is logged: a compaction reads the same bad
// block again and again.
const damageLogInterval = time.Minute

// salvageAdvice tells the operator of a node without peers what to do about a damaged file.
func salvageAdvice(dir string) string {
	return fmt.Sprintf(`check the disk and the kernel log; stop the node and run "bsmtpd spool salvage NEWDIR --data %s", which recovers every readable message`, dir)
}

// reportDamage records a bad block, a missing file, or a body that cannot be read from the log.
func (n *base) reportDamage(d *kv.DamageError) {
	n.metrics.badReads.Inc()
	now := time.Now()
	n.damage.mu.Lock()
	n.damage.count++
	n.damage.last = d
	quiet := now.Sub(n.damage.logged) < damageLogInterval
	if !quiet {
		n.damage.logged = now
	}
	count := n.damage.count
	n.damage.mu.Unlock()
	select {
	case n.damage.found <- struct{}{}:
	default:
	}
	if !quiet {
		n.log.Error("the spool is damaged: this node cannot deliver the affected messages", "error", d, "failed_reads", count, "do", n.damageAdvice())
	}
}

// DamageWarning returns the status warning about damage that has not stopped the node, or "" if none
// was found since the start.
func (n *base) DamageWarning() string {
	n.damage.mu.Lock()
	last, count := n.damage.last, n.damage.count
	n.damage.mu.Unlock()
	if last == nil {
		return ""
	}
	return fmt.Sprintf("%s (failed reads since the start: %d); %s", last, count, n.damageAdvice())
}

// stateLogger returns the logger for the state store. A fatal error stops the node.
func (n *base) stateLogger() logadapter.Pebble { return logadapter.Pebble{Log: n.log, Fail: n.fail} }

package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/bodies/bodyrepair"
	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
)

// base holds the configuration, lifecycle and failure state that all components of a Node share.
type base struct {
	opts        Options
	host        host.Host
	identity    datadir.Identity
	dataKeys    *atrest.Keys // never nil, because encryption may be enabled at run time
	log         *slog.Logger
	metrics     metrics
	diskRetrier *fulldisk.Retrier
	damage      damageStats
	bodyRepair  bodyrepair.Repairer

	identityLock chan struct{} // capacity 1; locks the identity file during an update

	ctx     context.Context // canceled by Close
	cancel  context.CancelFunc
	stop    chan struct{} // closed when ctx is canceled
	started chan struct{} // closed when the node can serve RPCs
	wg      sync.WaitGroup

	failMu  sync.Mutex
	failErr error         // why the node must stop; set once
	failing chan struct{} // closed when failErr is set
}

// fail records a fatal error. The first call logs it and calls Options.OnFatal.
func (n *base) fail(err error) {
	var advice string
	if kv.IsDamage(err) && n.Failed() == nil {
		advice, _ = n.requestRepair(err)
	}
	n.failMu.Lock()
	first := n.failErr == nil
	full := fulldisk.IsFull(err)
	bug, isBug := errors.AsType[*machine.BugError](err)
	switch {
	case isBug:
		err = fmt.Errorf("%w; %s", err, datadir.BugAdvice(bug, datadir.SalvageOptions{From: n.opts.Dir}))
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
		attrs := []any{"error", err}
		switch {
		case isBug:
			msg = "the node stops because it cannot apply a log entry"
			attrs = append(attrs, "stack", bug.Stack)
		case full:
			msg = "the node must stop: the disk is full"
		case errors.Is(err, errDiverged):
			msg = "the node must restart: it has diverged from the cluster"
		case errors.Is(err, ErrRemoved):
			msg = "the node must stop: it is no longer a member"
		case errors.Is(err, machine.ErrBuildTooOld):
			msg = "the node must stop: this build is too old for its cluster; its data is intact"
		}
		n.log.Error(msg, attrs...)
		if n.opts.OnFatal != nil {
			n.opts.OnFatal(err)
		}
	}
}

// Failed returns the fatal error for which the node must stop, or nil.
func (n *base) Failed() error {
	n.failMu.Lock()
	defer n.failMu.Unlock()
	return n.failErr
}

// Identity returns the identity of the data directory, as it was at startup.
func (n *base) Identity() datadir.Identity { return n.identity }

// IsTestCopy reports whether the node was restored as a test copy, which must change nothing outside its data
// directory.
func (n *base) IsTestCopy() bool { return n.identity.TestCopy }

// updateIdentity modifies the identity file. The copy in memory keeps its value from startup.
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

// ResourceShortage returns an error if the node cannot write because it has run out of disk space or file
// descriptors.
func (n *base) ResourceShortage() error { return n.diskRetrier.WriteError() }

// damageStats counts the failed reads of the state store and the log since the start, and keeps
// the latest for the status. Each reader also gets its own error.
type damageStats struct {
	found chan struct{} // capacity 1; wakes repairLoop

	mu     sync.Mutex // guards the fields below
	count  int64
	last   *kv.DamageError
	other  *kv.DamageError // the latest damage that base.bodyRepair cannot fix
	logged time.Time
}

// damageLogInterval bounds how often damage is logged: a compaction reads the same bad
// block again and again.
const damageLogInterval = time.Minute

// salvageAdvice returns the instructions for a damaged file on a node without peers.
func salvageAdvice(dir string) string {
	return fmt.Sprintf(`check the disk and the kernel log; stop the node and run "bsmtpd spool salvage NEWDIR --data %s", which recovers every readable message`, dir)
}

// reportDamage records a bad block, a missing file, or a body that cannot be read from the log.
func (n *base) reportDamage(d *kv.DamageError) {
	n.metrics.badReads.Inc()
	now := time.Now()
	report, inBody := bodyrepair.ReportOf(d)
	if inBody {
		n.bodyRepair.Report(report)
	}
	n.damage.mu.Lock()
	n.damage.count++
	if n.damage.last = d; !inBody {
		n.damage.other = d
	}
	quiet := now.Sub(n.damage.logged) < damageLogInterval
	if !quiet {
		n.damage.logged = now
	}
	count := n.damage.count
	n.damage.mu.Unlock()
	if !inBody {
		n.damage.wakeRepair()
	}
	if !quiet {
		n.log.Error("the spool is damaged: this node cannot deliver the affected messages", "error", d, "failed_reads", count, "do", n.damageAdvice(inBody))
	}
}

func (s *damageStats) wakeRepair() {
	select {
	case s.found <- struct{}{}:
	default:
	}
}

// damageWarning returns the status warning about damage that has not stopped the node, or "" if none
// was found since the start.
func (n *base) damageWarning() (text string, cause wire.WarningCause) {
	n.damage.mu.Lock()
	last, other, count := n.damage.last, n.damage.other, n.damage.count
	n.damage.mu.Unlock()
	if last == nil {
		return "", ""
	}
	var advice string
	var needsRepair bool
	switch chunks, complete := n.bodyRepair.Repaired(); {
	case other != nil:
		last, advice = other, n.damageAdvice(false)
		needsRepair = true
	case n.bodyRepair.Failure() == nil && n.bodyRepair.Warning() != "": // the damaged file is gone, so a resync would not help
		advice = "check the disk and its kernel log"
	case !complete:
		advice = n.damageAdvice(n.bodyRepair.Failure() == nil)
		needsRepair = true
	case chunks > 0:
		advice = fmt.Sprintf("the message data was repaired from other members (chunks: %d), but check the disk and its kernel log", chunks)
	default:
		advice = "no stored message is affected, but check the disk and its kernel log"
	}
	cause = wire.WarningOther
	if needsRepair && n.canRepair() {
		cause = wire.WarningSelfRepair
	}
	return fmt.Sprintf("%s (failed reads since the start: %d); %s", last, count, advice), cause
}

// stateLogger returns the logger for the state store. A fatal error stops the node.
func (n *base) stateLogger() logadapter.Pebble { return logadapter.Pebble{Log: n.log, Fail: n.fail} }

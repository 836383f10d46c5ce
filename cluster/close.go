package cluster

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/cluster/fulldisk"
)

// Close stops taking part. Rows in memory are flushed first, so that the next
// start has nothing to replay; a crash here costs only that. A second Close waits
// for the first and answers as that did.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		n.CheckDataDir() // without it the rows can never be flushed
		n.Resign(n.ctx)
		n.lingerForPeers()
		n.cancel()
		close(n.stop)
		_, n.closeErr = n.runUnlessFailed(func() error { return n.runUnlessStalled(n.shutdown) })
	})
	return n.closeErr
}

// closeGrace is how long the parts of a failed node may take to end.
const closeGrace = 5 * time.Second

// closeTimeout is how long the end of any node may take.
const closeTimeout = time.Minute

// runUnlessFailed runs end, or open. After an error that pebble cannot undo (see logadapter.Pebble)
// its locks are held for ever, and whoever needs them waits as long; so once the
// node has failed what does not end soon is left behind (ended is false): the process
// must stop.
func (n *Node) runUnlessFailed(fn func() error) (finished bool, err error) {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return true, err
	case <-n.failing:
	}
	timer := time.NewTimer(closeGrace)
	defer timer.Stop()
	select {
	case err := <-done:
		return true, err
	case <-timer.C:
		return false, fmt.Errorf("cannot open or close the data directory after a failure: %w", n.Failed())
	}
}

// runUnlessStalled runs end. On a full disk the rows cannot be flushed, and pebble tries
// for as long as that lasts; and a disk that does not answer is waited for for ever.
// Nothing is lost where it is left behind: the next start applies the log again.
func (n *Node) runUnlessStalled(fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	ticker := time.NewTicker(fulldisk.RetryInterval)
	defer ticker.Stop()
	for stalledFor, elapsed := time.Duration(0), time.Duration(0); ; elapsed += fulldisk.RetryInterval {
		select {
		case err := <-done:
			return err
		case <-ticker.C:
		}
		cause := n.ResourceShortage()
		if cause == nil && (n.logs.Writing.HasRunFor(fulldisk.RetryInterval) || n.applying.HasRunFor(fulldisk.RetryInterval)) {
			cause = errStalled
		}
		if stalledFor += fulldisk.RetryInterval; cause == nil {
			stalledFor = 0
		}
		if elapsed >= closeTimeout {
			return fmt.Errorf("the node did not close its files within %s; the next start performs crash recovery and takes longer", closeTimeout)
		}
		if stalledFor >= closeGrace {
			return fmt.Errorf("the state store was not flushed at shutdown, so the next start takes longer: %w", cause)
		}
	}
}

func (n *Node) shutdown() error {
	n.wg.Wait()
	n.stopBatching()
	if n.Failed() == nil {
		n.takeSnapshot()
	}
	n.raftCalls.closeAndWait(n.failing)
	future := n.raft.Shutdown()
	if n.link != nil { // or it would wait for nodes that do not answer
		n.link.Close()
	}
	return errors.Join(future.Error(), n.closeStores())
}

func (n *Node) closeStores() error {
	var errs []error
	if n.link != nil {
		errs = append(errs, n.link.Close())
	}
	n.logGuard.applied.close()
	if n.retained != nil {
		n.retained.Close()
	}
	if n.logs != nil {
		errs = append(errs, n.logs.Close())
	}
	if n.db != nil {
		n.comparer.discardComparison()
		errs = append(errs, n.db.Close())
	}
	return errors.Join(errs...)
}

package cluster

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/cluster/disk/fulldisk"
)

// Close shuts the node down. It flushes the state store so that the next start has nothing to replay; a crash
// during Close costs only that replay. Further calls wait for the first and return the same result.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		n.CheckDataDir() // the flush would never finish if the directory is gone
		n.Resign(n.ctx)
		n.lingerForPeers()
		n.cancel()
		close(n.stop)
		_, n.closeErr = n.runUnlessFailed(func() error { return n.runUnlessStalled(n.shutdown) })
	})
	return n.closeErr
}

// closeGrace is how long a failed or stalled node may take to shut down.
const closeGrace = 5 * time.Second

// closeTimeout limits the duration of any shutdown.
const closeTimeout = time.Minute

// runUnlessFailed runs fn, which opens or closes the stores. If the node fails and fn does not return within
// closeGrace, it abandons fn and returns finished as false; the process must then exit. After a fatal error Pebble
// holds its locks forever (see logadapter.Pebble), so fn might never return.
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

// runUnlessStalled runs the shutdown function fn, and abandons it if the disk is full or stalled for closeGrace, or
// after closeTimeout. Pebble retries a flush for as long as the disk is full, and an unresponsive disk blocks
// forever. No data is lost, because the next start replays the log.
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
	if n.link != nil { // otherwise Raft would wait for unresponsive peers
		n.link.Close()
	}
	return errors.Join(future.Error(), n.closeStores())
}

func (n *Node) closeStores() error {
	n.objects.Close()
	var errs []error
	if n.link != nil {
		errs = append(errs, n.link.Close())
	}
	n.bodySync.calls.closeAndWait(n.failing)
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

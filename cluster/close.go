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
	n.closing.Do(func() {
		n.CheckPlace() // without it the rows can never be flushed
		n.Resign(n.ctx)
		n.attend()
		n.cancel()
		close(n.stop)
		_, n.closeErr = n.unlessFailed(func() error { return n.unlessShort(n.shutdown) })
	})
	return n.closeErr
}

// closePatience is how long the parts of a failed node may take to end.
const closePatience = 5 * time.Second

// closeLimit is how long the end of any node may take.
const closeLimit = time.Minute

// unlessFailed runs end, or open. After an error that pebble cannot undo (see logadapter.Pebble)
// its locks are held for ever, and whoever needs them waits as long; so once the
// node has failed what does not end soon is left behind (ended is false): the process
// must stop.
func (n *Node) unlessFailed(end func() error) (ended bool, err error) {
	done := make(chan error, 1)
	go func() { done <- end() }()
	select {
	case err := <-done:
		return true, err
	case <-n.failing:
	}
	late := time.NewTimer(closePatience)
	defer late.Stop()
	select {
	case err := <-done:
		return true, err
	case <-late.C:
		return false, fmt.Errorf("cannot open or close the data directory after a failure: %w", n.Failed())
	}
}

// unlessShort runs end. On a full disk the rows cannot be flushed, and pebble tries
// for as long as that lasts; and a disk that does not answer is waited for for ever.
// Nothing is lost where it is left behind: the next start applies the log again.
func (n *Node) unlessShort(end func() error) error {
	done := make(chan error, 1)
	go func() { done <- end() }()
	again := time.NewTicker(fulldisk.RetryInterval)
	defer again.Stop()
	for short, all := time.Duration(0), time.Duration(0); ; all += fulldisk.RetryInterval {
		select {
		case err := <-done:
			return err
		case <-again.C:
		}
		why := n.Short()
		if why == nil && (n.logs.Writing.HasRunFor(fulldisk.RetryInterval) || n.applying.HasRunFor(fulldisk.RetryInterval)) {
			why = errStalled
		}
		if short += fulldisk.RetryInterval; why == nil {
			short = 0
		}
		if all >= closeLimit {
			return fmt.Errorf("the node did not close its files within %s; the next start performs crash recovery and takes longer", closeLimit)
		}
		if short >= closePatience {
			return fmt.Errorf("the state store was not flushed at shutdown, so the next start takes longer: %w", why)
		}
	}
}

func (n *Node) shutdown() error {
	n.wg.Wait()
	n.endGathering()
	if n.Failed() == nil {
		n.snapshot()
	}
	n.asking.end(n.failing)
	ended := n.raft.Shutdown()
	if n.link != nil { // or it would wait for nodes that do not answer
		n.link.Close()
	}
	return errors.Join(ended.Error(), n.closeStores())
}

func (n *Node) closeStores() error {
	var errs []error
	if n.link != nil {
		errs = append(errs, n.link.Close())
	}
	n.memory.applied.close()
	if n.shelf != nil {
		n.shelf.Close()
	}
	if n.logs != nil {
		errs = append(errs, n.logs.Close())
	}
	if n.db != nil {
		n.comparing.drop()
		errs = append(errs, n.db.Close())
	}
	return errors.Join(errs...)
}

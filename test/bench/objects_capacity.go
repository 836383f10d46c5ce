package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
)

const (
	objectNodeDiskBytes = 4e9
	capacityAccounts    = 200
)

// capacityRun fills three small disks and an object store with queued mail, and then delivers it.
type capacityRun struct {
	*objectCluster
	clusterReport
	mix     mailMix
	routes  []string // for the even and the odd accounts
	sent    int      // messages, numbered from 0; message i is for account i % capacityAccounts
	bytes   int64
	peakRSS int64 // of any node

	mu      sync.Mutex // guards the fields below
	arrived map[int]bool
	failure error // the first wrong message
}

func smallObjectStore(ctx context.Context, b *bench) (err error) {
	b.smallObjectsMemory, err = b.runCapacity(ctx, b.objectBytes/10)
	return err
}

func largeObjectStore(ctx context.Context, b *bench) error {
	peak, err := b.runCapacity(ctx, b.objectBytes)
	if err == nil && b.smallObjectsMemory > 0 {
		clusterReport{b}.add("peak RSS of any node", "× that with a tenth of the mail", float64(peak)/float64(b.smallObjectsMemory), target{AtMost: 1}, "")
	}
	return err
}

// runCapacity runs all steps with the given amount of mail, and returns the peak RSS of any node.
func (b *bench) runCapacity(ctx context.Context, size int64) (peakRSS int64, err error) {
	r := &capacityRun{clusterReport: clusterReport{b}, mix: newMailMix(), arrived: map[int]bool{}}
	if r.routes, err = customerAddrs(2); err != nil {
		return 0, err
	}
	o := objectOptions{nodes: 3, diskBytes: objectNodeDiskBytes, moveAfter: 10 * time.Second}
	err = b.withObjectCluster(ctx, o, func(c *objectCluster) error {
		r.objectCluster = c
		for _, step := range []func(context.Context) error{
			func(ctx context.Context) error { return r.fill(ctx, size) },
			r.replaceNode,
			func(ctx context.Context) error { return r.deliver(ctx, 0) },
			r.compact,
			func(ctx context.Context) error { return r.deliver(ctx, 1) },
		} {
			if err := step(ctx); err != nil {
				return err
			}
			r.noteMemory()
		}
		r.add("messages delivered byte for byte", "", float64(len(r.arrived)), target{AtLeast: float64(r.sent)}, "")
		r.add("peak RSS of any node", "MiB", mib(r.peakRSS), target{AtMost: 512}, "")
		return nil
	})
	return r.peakRSS, err
}

func (r *capacityRun) noteMemory() {
	var each []string
	for _, n := range r.nodes {
		if n.proc != nil {
			peak, _ := readProcSize(fmt.Sprintf("/proc/%d/status", n.pid()), "VmHWM:")
			r.peakRSS, each = max(r.peakRSS, peak), append(each, formatNumber(mib(peak)))
		}
	}
	r.logf("    peak RSS so far: %v MiB", each)
}

// fill sends mail as fast as the cluster accepts it, while the customers' servers are down.
func (r *capacityRun) fill(ctx context.Context, size int64) error {
	accounts := populatedServer{r.nodes[0], capacityAccounts}
	if err := errors.Join(accounts.importAccounts(ctx, func(i int) string { return r.routes[i%2] }), r.enable(ctx)); err != nil {
		return err
	}
	var total atomic.Int64
	stop := make(chan struct{})
	end := sync.OnceFunc(func() { close(stop) })
	s := &bulkSender{addrs: r.addrs(), connections: mixConnections, retry: true, compose: func(i int) (testMessage, string) {
		m := r.mix.message(i)
		if total.Add(int64(len(m.data))) >= size {
			end()
		}
		return m, accountAddress(i % capacityAccounts)
	}}
	peakDisk, start := watchDiskUsage(r.nodes[0].dataDir()), time.Now()
	defer peakDisk()
	if err := s.send(ctx, 0, math.MaxInt, stop); err != nil {
		return err
	}
	r.sent, r.bytes = int(s.accepted.Load()), total.Load()
	r.add("accepted", "MB", float64(r.bytes)/1e6, target{AtLeast: float64(size) / 1e6}, fmt.Sprintf("%d messages at %s MB/s; %d attempts were deferred",
		r.sent, formatNumber(float64(r.bytes)/1e6/time.Since(start).Seconds()), s.deferred.Load()))
	r.add("peak disk use of the first node", "MB", float64(peakDisk())/1e6, target{}, "")
	return r.waitUploaded(ctx, r.bytes)
}

// replaceNode replaces the last node with an empty one, and measures all loopback traffic meanwhile.
func (r *capacityRun) replaceNode(ctx context.Context) error {
	old := r.nodes[len(r.nodes)-1]
	old.stop()
	state, err := stateBytes(old.dataDir())
	if err != nil {
		return err
	}
	err = waitUntil(ctx, 200*time.Millisecond, "the old node is removed", func() (bool, error) {
		_, err := r.nodes[0].api.RemoveMember(ctx, old.node, "bench")
		return true, err
	})
	before, countErr := loopbackBytes()
	if err := errors.Join(err, countErr, r.deleteData(old)); err != nil {
		return err
	}
	start := time.Now()
	if err := r.addNode(ctx, r.config); err != nil {
		return err
	}
	after, err := loopbackBytes()
	r.add("received by a replacement node", "MB", float64(after-before)/1e6, target{},
		fmt.Sprintf("in %s s; the state is %s MB, and all bodies are remote", formatNumber(time.Since(start).Seconds()), formatMB(state)))
	return err
}

// deliver starts the server of the even (0) or the odd (1) accounts, and waits until their mail has arrived. Every pack
// holds mail of both halves.
func (r *capacityRun) deliver(ctx context.Context, half int) error {
	servers, err := startCustomerServers(r.routes[half:half+1], r.checkArrival, "PIPELINING", "CHUNKING")
	if err != nil {
		return err
	}
	defer servers.stop()
	servers.keepData.Store(true)
	var logins []string
	for i := half; i < capacityAccounts; i += 2 {
		logins = append(logins, accountLogin(i))
	}
	start, want := time.Now(), []int{(r.sent + 1) / 2, r.sent}[half]
	if _, err := loginAll(ctx, r.nodes[0], logins...); err != nil {
		return err
	}
	var failure error
	err = waitUntil(ctx, 200*time.Millisecond, "the mail has arrived", func() (bool, error) {
		status, err := r.nodes[0].api.Status(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		failure = r.failure
		return failure != nil || len(r.arrived) >= want && status.Active == 0, err
	})
	r.add("delivery of half of the mail", "MB/s", float64(r.bytes)/2e6/time.Since(start).Seconds(), target{}, "")
	return errors.Join(err, failure)
}

// checkArrival records a message if it ends with exactly the bytes that were sent. The server only prepends headers.
func (r *capacityRun) checkArrival(a arrival) {
	var number int
	_, err := fmt.Sscanf(a.from, mixSenderFormat, &number)
	if err != nil || a.to != accountAddress(number%capacityAccounts) || !bytes.HasSuffix(a.data, []byte(r.mix.message(number).data)) {
		err = fmt.Errorf("the message from %q to %q differs from what was sent", a.from, a.to)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.arrived[number] = true
	} else if r.failure == nil {
		r.failure = err
	}
}

func (r *capacityRun) compact(ctx context.Context) error {
	start := time.Now()
	if _, err := r.nodes[0].api.CompactObjects(ctx); err != nil {
		return err
	}
	status, err := r.waitForStore(ctx, "the compaction has ended", func(s wire.ObjectStore) bool { return !s.Compacting })
	if err != nil || status.CompactError != "" {
		return errors.Join(err, errors.New("compact: "+status.CompactError))
	}
	stored, err := r.storedBytes(ctx)
	// Live bytes are counted after compression, which is the stricter base.
	r.add("size of the store after compaction", "× the live bytes", float64(stored)/float64(status.LiveBytes), target{AtMost: 1.5},
		fmt.Sprintf("%s MB for %s MB of mail, in %s", formatMB(stored), formatMB(status.RemoteBytes), time.Since(start).Round(time.Second)))
	return err
}

// Package bodyrepair replaces damaged or missing body chunks with copies from other members, while the node keeps
// running.
//
// A reader that cannot read a chunk files a [Report]. The [Repairer] then checks every chunk that shares a file with
// it, fetches the unreadable ones (package bodysync), and stores them inline in the state store. It also fetches all
// lost chunks: those whose record names a log entry that the node no longer has.
package bodyrepair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxReports limits the waiting reports. Further ones are replaced by a check of all chunks.
	maxReports = 4096

	// patientPasses is the number of failed passes after which a repair counts as failed. Earlier failures are
	// normal: a peer may be behind, or ahead and have deleted the message.
	patientPasses = 3

	pollInterval  = time.Second     // between checks for a retry or an installed snapshot
	firstRetry    = 2 * time.Second // doubles with each failed pass
	maxRetry      = 5 * time.Minute
	failurePauses = 4 // a failed pass is followed by a pause of this many times its duration

	// pendingKey holds the reports that a failed pass has left, so that a restart resumes the repair.
	pendingKey = spool.LocalPrefix + "repair"
)

// Report names a place where a chunk was unreadable. The zero value asks only for the lost chunks.
type Report struct {
	Entry uint64 `cbor:"1,keyasint,omitempty"` // a log entry that is damaged or lost
	File  string `cbor:"2,keyasint,omitempty"` // a damaged blob file
	Key   []byte `cbor:"3,keyasint,omitempty"` // a chunk whose blob file is damaged
	All   bool   `cbor:"4,keyasint,omitempty"` // any chunk may be damaged
}

// ReportOf returns the report for damage that a repair may fix, and false for any other damage.
func ReportOf(d *kv.DamageError) (Report, bool) {
	_, isChunk := body.IDFromKey(d.Key)
	switch {
	case d.Entry != 0:
		return Report{Entry: d.Entry}, true
	case strings.HasSuffix(d.File, kv.BlobSuffix) && (isChunk || d.Key == nil):
		return Report{File: d.File}, true
	case d.File == "" && isChunk:
		return Report{Key: d.Key}, true
	}
	return Report{}, false
}

// Node is what a Repairer needs from the node.
type Node struct {
	DB  *kv.Store
	Log *slog.Logger

	// NewLog returns a reader of log-resident chunks that has an empty cache and reports no damage.
	NewLog func() body.Log
	// Segment returns the first and last entry of the log segment or retained segment that holds an entry.
	Segment func(index uint64) (first, last uint64, ok bool)

	// Epoch changes when a snapshot replaces the state. CheckEpoch fails if that has happened since, or is happening.
	Epoch      func() uint64
	CheckEpoch func(uint64) error
	WriteLocal func(func(kv.Tx) error) error

	Peers func() []string // the other members, in the order in which to ask them
	Fetch func(ctx context.Context, node string, at bodysync.Position, refs []dump.ChunkRef, fn func(i int, data []byte, err error) error) error

	OnRepaired func() // called when repaired chunks are durable
	OnFailed   func() // called after each pass once the repair counts as failed

	RepairedChunks   prometheus.Counter
	UnrepairedChunks prometheus.Gauge
}

// Repairer collects reports and repairs the chunks. The zero value accepts reports, and Run processes them.
type Repairer struct {
	once     sync.Once
	wake     chan struct{} // capacity 1; signaled by Report
	passLock chan struct{} // capacity 1; held during a pass

	mu       sync.Mutex // guards the fields below
	reports  map[string]Report
	running  bool
	failures int    // consecutive passes that have left chunks unreadable
	last     result // of the latest of them
	repaired int64  // chunks since the start
}

func (r *Repairer) init() {
	r.once.Do(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.wake, r.passLock, r.reports = make(chan struct{}, 1), make(chan struct{}, 1), map[string]Report{}
	})
}

// Report requests a repair. It does not block.
func (r *Repairer) Report(report Report) {
	r.init()
	r.mu.Lock()
	r.add(report)
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *Repairer) add(report Report) {
	if len(r.reports) >= maxReports {
		report = Report{All: true}
	}
	r.reports[string(kv.Encode(report))] = report
}

// Run repairs chunks until ctx is done.
func (r *Repairer) Run(ctx context.Context, n Node) {
	r.init()
	r.resume(n)
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	var retryAt time.Time
	for epoch := n.Epoch(); ; {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case <-ticker.C:
			if now := n.Epoch(); now != epoch && n.CheckEpoch(now) == nil { // a snapshot may mark chunks as lost
				epoch = now
				r.Report(Report{})
			}
			if retryAt.IsZero() || time.Now().Before(retryAt) {
				continue
			}
		}
		start := time.Now()
		retryAt = time.Time{}
		if failures := r.Pass(ctx, n); failures > 0 {
			retryAt = time.Now().Add(min(firstRetry<<min(failures-1, 16), maxRetry))
			host.Sleep(ctx, min(max(failurePauses*time.Since(start), firstRetry), maxRetry))
		}
	}
}

// resume loads the reports that were pending when the node stopped. It always asks for the lost chunks, because the
// node may have stopped before it recorded a report for them.
func (r *Repairer) resume(n Node) {
	var reports []Report
	if v, err := n.DB.Get([]byte(pendingKey)); err != nil || v != nil && kv.Decode(v, &reports) != nil {
		reports = nil
	}
	for _, report := range append(reports, Report{}) {
		r.Report(report)
	}
}

// Pass processes the waiting reports, and returns the number of consecutive passes that have failed.
func (r *Repairer) Pass(ctx context.Context, n Node) (failures int) {
	r.init()
	r.passLock <- struct{}{}
	defer func() { <-r.passLock }()
	r.mu.Lock()
	var reports []Report
	for _, key := range slices.Sorted(maps.Keys(r.reports)) {
		reports = append(reports, r.reports[key])
	}
	clear(r.reports)
	r.running = true
	r.mu.Unlock()

	p := pass{Node: n, ctx: ctx, epoch: n.Epoch()}
	p.err = p.run(reports)
	failed := p.err != nil || p.left > 0
	if !failed {
		reports = nil
	}
	if err := savePending(n, reports); err != nil && ctx.Err() == nil {
		n.Log.Warn("cannot record the pending repairs of message data", "error", err)
	}

	r.mu.Lock()
	for _, report := range reports {
		r.add(report)
	}
	r.running, r.last, r.repaired = false, p.result, r.repaired+p.repaired
	if r.failures++; !failed {
		r.failures = 0
	}
	failures = r.failures
	r.mu.Unlock()
	if ctx.Err() == nil {
		p.publish(failures)
	}
	return failures
}

// savePending durably records the reports that have to be repeated.
func savePending(n Node, reports []Report) error {
	key := []byte(pendingKey)
	var value []byte
	if len(reports) > 0 {
		value = kv.Encode(reports)
	}
	if old, err := n.DB.Get(key); err == nil && bytes.Equal(old, value) {
		return nil
	}
	err := n.WriteLocal(func(tx kv.Tx) error {
		if value == nil {
			return tx.Delete(key)
		}
		return tx.Set(key, value)
	})
	if err != nil {
		return err
	}
	return n.DB.Flush()
}

// publish logs the result of a pass and updates the metrics.
func (p *pass) publish(failures int) {
	if p.repaired > 0 {
		p.RepairedChunks.Add(float64(p.repaired))
		p.Log.Warn("repaired damaged or missing message data from other members; check the disk",
			"chunks", p.repaired, "size", mail.Size(p.bytes), "from", strings.Join(p.sources, ","))
		p.OnRepaired()
	}
	if failures < patientPasses {
		p.UnrepairedChunks.Set(0)
		return
	}
	p.UnrepairedChunks.Set(float64(p.left))
	if failures == patientPasses {
		p.Log.Error("cannot repair message data from other members; the messages are deferred, and the node keeps trying",
			"chunks", p.left, "error", cmp.Or(p.err, p.refusal))
	}
	p.OnFailed()
}

// Repaired returns the number of chunks that were repaired since the start, and whether no repair is pending.
func (r *Repairer) Repaired() (chunks int64, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.repaired, !r.running && len(r.reports) == 0
}

// Failure returns damage on this node's disk that several passes have failed to repair, or nil. It ignores lost
// chunks, which say nothing about the disk's present condition.
func (r *Repairer) Failure() *kv.DamageError {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures < patientPasses {
		return nil
	}
	if d, ok := errors.AsType[*kv.DamageError](r.last.err); ok {
		return d
	}
	return r.last.damage
}

// Warning returns the status warning about chunks that several passes have failed to repair, or "".
func (r *Repairer) Warning() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures < patientPasses || r.last.left == 0 {
		return ""
	}
	return fmt.Sprintf("message data is unreadable on this node (chunks: %d), and no other member has supplied it (%v); the messages are deferred; "+
		`start any members that are down, or see "Automatic repair from peers" in doc/howto/recovery.md`, r.last.left, r.last.refusal)
}

package cluster

import (
	"time"

	"bsmtpd/cluster/consensus/clock"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/internal/metric"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics holds a node's Prometheus metrics; newMetrics describes them.
type metrics struct {
	entryCommands     prometheus.Histogram
	forwarded         prometheus.Counter
	syncEntries       prometheus.Histogram
	syncSeconds       prometheus.Histogram
	applied           prometheus.Gauge
	snapshots         prometheus.Counter
	snapshotErrors    prometheus.Counter
	badReads          prometheus.Counter
	repairedChunks    prometheus.Counter
	unrepairedChunks  prometheus.Gauge
	dropped           prometheus.Counter
	copiedOutBytes    prometheus.Counter
	retainedBytes     prometheus.Gauge
	clock             clock.Metrics
	objects           *objcache.Metrics
	damaged           prometheus.Counter
	rolledBackEntries prometheus.Gauge
	mismatchNodes     prometheus.Gauge
	diverged          prometheus.Gauge
	divergedPeers     prometheus.Gauge
	membersTooOld     prometheus.Gauge
	unrecovered       prometheus.Gauge
	encrypted         prometheus.Gauge
	rekeyRemaining    prometheus.Gauge
	degraded          *prometheus.GaugeVec
}

// observeSync records one fsync of the Raft log.
func (m *metrics) observeSync(entries int, took time.Duration) {
	m.syncSeconds.Observe(took.Seconds())
	m.syncEntries.Observe(float64(entries))
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		clock:             clock.NewMetrics(r),
		objects:           objcache.NewMetrics(r),
		damaged:           r.Counter("spool_damaged_records_total", "Records that could not be decoded and were set aside or skipped. They need an operator's attention."),
		entryCommands:     r.SizeHistogram("raft_entry_commands", "Commands per Raft log entry."),
		forwarded:         r.Counter("raft_forwarded_commands_total", "Commands forwarded to the leader."),
		syncEntries:       r.SizeHistogram("raft_fsync_entries", "Raft log entries per fsync."),
		syncSeconds:       r.DurationHistogram("raft_fsync_seconds", "Time to write and fsync Raft log entries."),
		applied:           r.Gauge("raft_applied_index", "Index of the last Raft log entry applied to the state store."),
		snapshots:         r.Counter("raft_snapshots_total", "Snapshots taken. Each flushes the state store and truncates the Raft log."),
		badReads:          r.Counter("state_damage_total", "State store reads that failed on a damaged block or a missing file."),
		repairedChunks:    r.Counter("cluster_repaired_chunks_total", "Damaged or missing chunks of message data that were replaced with another member's copy."),
		unrepairedChunks:  r.Gauge("cluster_unrepaired_chunks", "Chunks of message data that are unreadable on this node and that no other member has supplied."),
		dropped:           r.Counter("state_dropped_ranges_total", "Damaged key ranges that were dropped from the state store because mail does not depend on them."),
		copiedOutBytes:    r.Counter("raft_compaction_copied_bytes_total", "Bytes of queued mail copied to the state store when the Raft log was truncated."),
		retainedBytes:     r.Gauge("raft_retained_segment_bytes", "Size of the Raft log segments retained after truncation because most of their mail is still queued."),
		rolledBackEntries: r.Gauge("raft_missing_entries", "Acknowledged Raft log entries that were missing at startup, because of restored data or lost disk writes. Reset at the next start."),
		mismatchNodes:     r.Gauge("cluster_differing_nodes", "Nodes whose state differed from the majority, or from this node, at the last replica comparison."),
		diverged:          r.Gauge("cluster_diverged", "Times that this node has diverged from the cluster. Each counts until an operator removes its diverged-N directory."),
		divergedPeers:     r.Gauge("cluster_diverged_peers", "Followers that have reported divergence to this leader and have not been restarted."),
		membersTooOld:     r.Gauge("cluster_members_too_old", "1 while this node defers all mail because an upgrade from a release before 1.2.0 is incomplete."),
		unrecovered:       r.Gauge("cluster_unrecovered_messages", "Messages that exist only in this node's diverged state and could not be queued again."),
		encrypted:         r.Gauge("encryption_enabled", "1 if this node encrypts the mail and state that it writes."),
		rekeyRemaining:    r.Gauge("encryption_remaining_bytes", "Bytes still to be rewritten after a key rotation, or after encryption was enabled or disabled."),
		snapshotErrors:    r.Counter("raft_snapshot_errors_total", "Snapshots that failed; the log grows until one succeeds."),

		degraded: r.GaugeVec("cluster_node_degraded",
			"1 for each fault of a running member: unreachable, cut_off, slow_disk, slow_link, paused or delivery. Every node reports all members.",
			"node", "fault"),
	}
}

package cluster

import (
	"time"

	"bsmtpd/cluster/clock"
	"bsmtpd/internal/metric"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	entryCommands  prometheus.Histogram
	forwarded      prometheus.Counter
	syncEntries    prometheus.Histogram
	syncSeconds    prometheus.Histogram
	applied        prometheus.Gauge
	snapshots      prometheus.Counter
	snapshotErrors prometheus.Counter
	badReads       prometheus.Counter
	dropped        prometheus.Counter
	broughtHome    prometheus.Counter
	shelf          prometheus.Gauge
	clock          clock.Metrics
	damaged        prometheus.Counter
	forgotten      prometheus.Gauge
	differing      prometheus.Gauge
	diverged       prometheus.Gauge
	divergedPeers  prometheus.Gauge
	unrecovered    prometheus.Gauge
	encrypted      prometheus.Gauge
	toRewrite      prometheus.Gauge
}

// stored hears that entries of the log are durable.
func (m *metrics) stored(entries int, took time.Duration) {
	m.syncSeconds.Observe(took.Seconds())
	m.syncEntries.Observe(float64(entries))
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		clock:          clock.NewMetrics(r),
		damaged:        r.Counter("spool_damaged_rows_total", "Rows met that do not decode. They were set aside or are passed over; somebody has to look at them."),
		entryCommands:  r.Sizes("log_entry_commands", "Commands that share one entry of the replicated log."),
		forwarded:      r.Counter("log_forwarded_commands_total", "Commands that were sent to another node, which leads."),
		syncEntries:    r.Sizes("log_sync_entries", "Entries that share one fsync of the replicated log."),
		syncSeconds:    r.Seconds("log_sync_seconds", "Time to write and fsync entries of the replicated log."),
		applied:        r.Gauge("log_applied_index", "Index of the last entry of the replicated log applied to the rows."),
		snapshots:      r.Counter("log_snapshots_total", "Snapshots taken: rows flushed, log cut."),
		badReads:       r.Counter("state_damage_total", "Reads of the state database that met a damaged block or a lost file."),
		dropped:        r.Counter("state_dropped_ranges_total", "Key ranges of the state database that were dropped because they were damaged and mail does not depend on them."),
		broughtHome:    r.Counter("log_brought_home_bytes_total", "Bytes of mail that were still queued when their part of the log was cut, and were written to the state database then."),
		shelf:          r.Gauge("log_shelf_bytes", "Files of the log that were kept when it was cut, because most of the mail in them still waits."),
		forgotten:      r.Gauge("log_forgotten_entries", "Entries of the replicated log that this node had acknowledged and came back without: old data, or a disk that loses what was synced. It stays until the next start."),
		differing:      r.Gauge("cluster_differing_nodes", "Nodes whose rows were others than those of most, or of this node, when they were last compared."),
		diverged:       r.Gauge("cluster_diverged", "Times that this node has diverged from the cluster. Each counts until an operator removes its diverged-N directory."),
		divergedPeers:  r.Gauge("cluster_diverged_peers", "Followers that have reported divergence to this leader and have not been restarted."),
		unrecovered:    r.Gauge("cluster_unrecovered_messages", "Messages that exist only in this node's diverged state and could not be queued again."),
		encrypted:      r.Gauge("encryption_on", "1: what this node writes of mail and rows is encrypted."),
		toRewrite:      r.Gauge("encryption_left_bytes", "Files that are still to be rewritten, since a key was exchanged or encryption was switched on or off."),
		snapshotErrors: r.Counter("log_snapshot_errors_total", "Snapshots that failed; the log grows until one succeeds."),
	}
}

package metric

import (
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
)

// OldNames maps each renamed metric to the name that it had in earlier releases, both without the namespace. It must
// not be modified at run time. Never remove an entry.
var OldNames = map[string]string{
	"api_login_duplicates_total":         "api_login_doubles_total",
	"auth_attempts_total":                "signin_total",
	"auth_password_checks_total":         "signin_checks_total",
	"auth_rate_limited_total":            "signin_guessing_total",
	"bounce_discarded_total":             "bounce_waived_total",
	"clock_jumps_total":                  "clock_leaps_total",
	"clock_offset_seconds":               "clock_off_seconds",
	"delivery_dispatched_total":          "delivery_given_total",
	"delivery_peer_sessions":             "delivery_elsewhere",
	"disk_free_bytes":                    "space_free_bytes",
	"disk_space_state":                   "space_state",
	"dns_checks_total":                   "dns_looks_total",
	"dns_notifications_held":             "dns_letters_held",
	"dns_notifications_total":            "dns_letters_total",
	"dnsbl_disabled":                     "dnsbl_off",
	"dnsbl_domain_disabled":              "domain_list_off",
	"dnsbl_domain_lookups_total":         "domain_list_answers_total",
	"dnsbl_lookups_total":                "dnsbl_answers_total",
	"encryption_enabled":                 "encryption_on",
	"encryption_key_mismatch":            "encryption_key_wrong",
	"encryption_remaining_bytes":         "encryption_left_bytes",
	"etrn_requests_total":                "turn_asked_total",
	"filter_observations_dropped_total":  "filter_unnoted_total",
	"filter_outbound_verdicts_total":     "filter_leaving_total",
	"filter_worker_cpu_seconds_total":    "filter_cells_seconds_total",
	"filter_worker_crashes_total":        "filter_cells_died_total",
	"filter_worker_start_failures_total": "filter_cells_failed_total",
	"filter_worker_waits_total":          "filter_cells_waited_total",
	"login_duplicates_total":             "login_doubles_total",
	"mailbox_pop3_fetched_total":         "mailbox_collected_total",
	"peer_connections_accepted_total":    "link_accepted_total",
	"peer_connections_dialed_total":      "link_dialed_total",
	"peer_connections_dropped_total":     "link_dropped_total",
	"peer_connections_open":              "link_open",
	"peer_connections_refused_total":     "link_refused_total",
	"peer_joins_total":                   "link_joins_total",
	"port25_open_cases":                  "access_cases",
	"port25_overdue":                     "access_overdue",
	"port25_radius_requests_total":       "access_radius_total",
	"port25_relay_tests_total":           "access_tests_total",
	"quarantine_digest_lag_seconds":      "quarantine_untold_seconds",
	"queue_unscheduled":                  "queue_without_next",
	"radius_response_seconds":            "radius_answer_seconds",
	"raft_applied_index":                 "log_applied_index",
	"raft_compaction_copied_bytes_total": "log_brought_home_bytes_total",
	"raft_entry_commands":                "log_entry_commands",
	"raft_forwarded_commands_total":      "log_forwarded_commands_total",
	"raft_fsync_entries":                 "log_sync_entries",
	"raft_fsync_seconds":                 "log_sync_seconds",
	"raft_missing_entries":               "log_forgotten_entries",
	"raft_retained_segment_bytes":        "log_shelf_bytes",
	"raft_snapshot_errors_total":         "log_snapshot_errors_total",
	"raft_snapshots_total":               "log_snapshots_total",
	"relay_abuse_signals_total":          "relay_evidence_total",
	"relay_reputation_changes_total":     "relay_trust_changes_total",
	"relay_source_ip_available":          "relay_exit_in_use",
	"rules_active":                       "rules_in_force",
	"sandbox_active":                     "confined",
	"scanner_messages_total":             "engine_messages_total",
	"scanner_seconds_total":              "engine_seconds_total",
	"scanner_up":                         "engine_works",
	"smtpd_disk_buffered_total":          "smtpd_spilled_total",
	"spool_damaged_records_total":        "spool_damaged_rows_total",
	"tls_certificate_problems":           "certificates_wrong",
	"webhook_deliveries_total":           "webhook_calls_total",
	"webhook_lag_seconds":                "webhooks_behind_seconds",
}

// AddOldNames adds each renamed metric in families again under its old name. The result is sorted by name.
func AddOldNames(families []*dto.MetricFamily) []*dto.MetricFamily {
	const prefix = Namespace + "_"
	for _, f := range families {
		if name, ok := strings.CutPrefix(f.GetName(), prefix); ok && OldNames[name] != "" {
			families = append(families, &dto.MetricFamily{
				Name: new(prefix + OldNames[name]), Help: new("Deprecated: use " + f.GetName() + "."),
				Type: f.Type, Unit: f.Unit, Metric: f.Metric,
			})
		}
	}
	slices.SortFunc(families, func(a, b *dto.MetricFamily) int { return strings.Compare(a.GetName(), b.GetName()) })
	return families
}

package config

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"
)

// oldNames maps the path of each renamed key or section to the name that it had in earlier releases. Every source
// accepts both names. Never remove an entry.
var oldNames = map[string]string{
	"node.sandbox":                  "confine",
	"node.low_space.check_interval": "check_every",
	"node.cluster.election_timeout": "election",
	"node.raft.retention_bytes":     "keep_bytes",
	"node.raft.retention_time":      "keep_time",

	"smtpd.max_rejected_recipients": "max_refused",
	"smtpd.body_buffer_size":        "spill_at",
	"smtpd.greet_wait_exceptions":   "greet_skip",

	"relay.legacy_tls":                      "old_tls",
	"relay.pool.purpose":                    "for",
	"relay.pool.warmup_start":               "since",
	"relay.dkim":                            "sign",
	"relay.reputation":                      "trust",
	"relay.reputation.burst_min_recipients": "burst_least",
	"relay.reputation.burst_multiplier":     "burst_times",
	"relay.pickup.outbound_users":           "world",

	"filter.trusted_networks":                   "trusted",
	"filter.dnsbl_threshold":                    "refuse_at",
	"filter.connection_rate_limit":              "connections",
	"filter.message_rate_limit":                 "messages",
	"filter.quarantine_retention":               "quarantine_life",
	"filter.trusted_arc_sealers":                "sealers",
	"filter.milters.unavailable_action":         "when_down",
	"filter.milters.oversize_action":            "when_too_large",
	"filter.milters.max_waiting":                "waiting",
	"filter.rspamd.unavailable_action":          "when_down",
	"filter.rspamd.oversize_action":             "when_too_large",
	"filter.rspamd.max_waiting":                 "waiting",
	"filter.clamd.unavailable_action":           "when_down",
	"filter.clamd.oversize_action":              "when_too_large",
	"filter.clamd.max_waiting":                  "waiting",
	"filter.lookups":                            "ask",
	"filter.lookups.dnsbl.return_codes":         "answers",
	"filter.lookups.dnsbl.policy_return_codes":  "policy_answers",
	"filter.lookups.dnsbl_domains.return_codes": "answers",

	"login.session_ttl":           "session_life",
	"login.files.rescan_interval": "rescan",

	"delivery.max_connecting":     "connecting",
	"delivery.outbound_port":      "out_port",
	"delivery.reply_rules":        "replies",
	"delivery.session_time_limit": "session_limit",
	"delivery.message_time_limit": "message_limit",
	"delivery.claim_ttl":          "claim_life",
	"delivery.report_interval":    "report_every",

	"mailbox.legacy_tls":              "old_tls",
	"mailbox.plaintext_auth_networks": "clear_from",
	"mailbox.max_deleted_bytes":       "keep_deleted",

	"mirror.max_retention": "max_keep",
	"mirror.price_per_day": "day_price",

	"port25":                       "access",
	"port25.test.interval":         "every",
	"port25.radius.unblock_filter": "open",

	"bounce.max_original_size":  "max_return",
	"bounce.delay_warning_time": "delay_after",

	"acme.retry_min": "retry_first",

	"portal.time_zone":   "zone",
	"portal.require_2fa": "require_factor",

	"dnswatch.interval":                "every",
	"dnswatch.recheck_interval":        "again",
	"dnswatch.remind_after":            "remind",
	"dnswatch.max_daily_notifications": "most_letters",

	"events.retention":       "life",
	"events.max_per_account": "keep",

	"auth":                                      "signin",
	"auth.max_concurrent_checks":                "checks",
	"auth.cache_ttl":                            "remember",
	"auth.max_failures":                         "guesses",
	"auth.trusted_networks":                     "trusted",
	"auth.radius.recheck_interval":              "recheck",
	"auth.radius.require_message_authenticator": "authenticator",

	"backup.interval": "every",

	"spool.retry_interval":          "retry",
	"spool.sweep_interval":          "sweep",
	"spool.outbound_retry_min":      "out_retry_first",
	"spool.outbound_retry_max":      "out_retry_max",
	"spool.outbound_queue_lifetime": "out_life",
	"spool.incomplete_body_ttl":     "stage_life",
	"spool.trash_retention":         "trash_life",

	"history.retention": "life",
}

func joinPath(parent, name string) string { return strings.TrimPrefix(parent+"."+name, ".") }

func splitPath(path string) (parent, name string) {
	dot := strings.LastIndexByte(path, '.')
	return path[:max(0, dot)], path[dot+1:]
}

// aliasesIn returns the current names of the renamed keys and subsections of a section, by old name.
func aliasesIn(section string) map[string]string {
	aliases := map[string]string{}
	for path, old := range oldNames {
		if parent, name := splitPath(path); parent == section {
			aliases[old] = name
		}
	}
	return aliases
}

// CurrentPath replaces each old name in the dotted path of a key or section. Unknown names are unchanged.
func CurrentPath(path string) string {
	names, sec := strings.Split(path, "."), configSchema().sections[0]
	for i := 0; i < len(names) && sec != nil; i++ {
		names[i] = sec.currentName(names[i])
		sec = configSchema().sectionByPath[joinPath(sec.path, names[i])]
	}
	return strings.Join(names, ".")
}

func (sec *section) currentName(name string) string { return cmp.Or(sec.aliases[name], name) }

// spellings returns every combination of old and current names for a path. The first has only old names.
func spellings(path string) (all []string) {
	if path == "" {
		return []string{""}
	}
	parent, name := splitPath(path)
	for _, prefix := range spellings(parent) {
		if old := oldNames[path]; old != "" {
			all = append(all, joinPath(prefix, old))
		}
		all = append(all, joinPath(prefix, name))
	}
	return all
}

// oldPath returns the spelling of a path that earlier releases accept.
func oldPath(path string) string { return spellings(path)[0] }

// assignments holds the first value that one source gives each key, in order to detect aliases that disagree.
type assignments map[*key]assignment

type assignment struct {
	name   string // the key as the source spells it
	decode func(reflect.Value, reportFunc)
}

// add records an assignment. It returns an error if the source has already given k a different value. The error
// omits the values, which may be secret. Invalid values are left for the caller to report.
func (a assignments) add(k *key, name string, decode func(reflect.Value, reportFunc)) error {
	first, ok := a[k]
	if !ok || first.name == name { // an environment may repeat a variable
		a[k] = assignment{name, decode}
		return nil
	}
	x, y, invalid := reflect.New(k.typ).Elem(), reflect.New(k.typ).Elem(), false
	report := func(*yaml.Node, string, string) { invalid = true }
	first.decode(x, report)
	decode(y, report)
	if invalid || sameValue(k, x, y) {
		return nil
	}
	return fmt.Errorf("%s and %s are the same setting, but have different values; remove one", first.name, name)
}

// sameValue reports whether two values of k are equal. An empty list equals an omitted one.
func sameValue(k *key, x, y reflect.Value) bool {
	if k.element == nil || x.Len() != y.Len() {
		return reflect.DeepEqual(x.Interface(), y.Interface()) || x.Kind() == reflect.Slice && x.Len()+y.Len() == 0
	}
	for i := range x.Len() {
		for _, sub := range k.element.keys {
			if !sameValue(sub, x.Index(i).FieldByIndex(sub.index), y.Index(i).FieldByIndex(sub.index)) {
				return false
			}
		}
	}
	return true
}

package web

import (
	"cmp"
	"strings"
)

// labels maps fixed API values to their names in the staff portal, by field.
var labels = map[string]map[string]string{
	"action": { // the stored name stays visible, because the search matches it
		"person enter": "person enter (login)", "person leave": "person leave (logout)", "domain ages": "domain ages (queue lifetime)",
		"factor set": "factor set (2FA)", "factor remove": "factor remove (2FA)",
	},
	"dns":     {"right": "correct", "wrong": "incorrect", "doubted": "unconfirmed", "unwatched": "not monitored", "absent": "missing"},
	"cause":   {"timer": "the retry schedule", "retry": "a fast retry", "new": "new mail", "login": "customer login", "operator": "an operator", "wakeup": "mail from the customer's own IP address", "etrn": "ETRN", "atrn": "ATRN", "sweep": "the queue sweep"},
	"check":   {"votes": "quorum", "settings of all nodes": "configuration", "next attempts": "retry schedule", "customers' servers": "customer servers", "sweeps": "queue sweep", "senders": "outbound spam", "access servers": "RADIUS accounting"},
	"kind":    {"box": "mailbox"},
	"outcome": {"done": "completed", "lost": "interrupted", "nothing": "nothing to deliver"},
	"pool":    {"own": "customer mail", "forwards": "forwarded mail", "both": "all mail"},
	"rule":    {"refuse": "defer", "refuse for good": "reject"},
	"signal": {
		"it has sent a virus": "virus sent", "it has sent spam": "spam sent", "others call its mail spam": "rejected as spam by receivers",
		"many of its recipients do not exist": "many unknown recipients", "it sends far more than it ever has": "unusually high volume", "its address is in a block list": "listed on a DNSBL",
		"recipients report its mail as spam": "spam complaint from a recipient",
	},
}

// Label returns the display name of an API value, or the value itself if it has none.
func Label(field, value string) string {
	if field == "action" && strings.HasPrefix(value, "access ") {
		value += " (port 25)"
	}
	return cmp.Or(labels[field][value], Sanitize(value))
}

// CheckLabel returns the display name of a dashboard check.
func CheckLabel(name string) string {
	if subject, node, ok := strings.Cut(name, " of "); ok && (subject == "disk" || subject == "clock") {
		return subject + " on " + node
	}
	return Label("check", name)
}

// FilterScope returns the value of wire.FilterSetting.From for the settings of a domain, or of the account if domain is empty.
func FilterScope(domain string) string {
	if domain != "" {
		return "domain"
	}
	return "account"
}

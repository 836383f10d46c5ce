package portal

import "cmp"

// labels maps fixed API values to their names in the staff portal, by field.
var labels = map[string]map[string]string{
	"dns":     {"right": "correct", "wrong": "incorrect", "doubted": "unconfirmed"},
	"kind":    {"box": "mailbox"},
	"outcome": {"done": "completed", "lost": "interrupted", "nothing": "nothing to deliver"},
	"pool":    {"own": "customer mail", "forwards": "forwarded mail", "both": "all mail"},
	"rule":    {"refuse": "defer", "refuse for good": "reject"},
}

// label returns the display name of an API value, or the value itself if it has none.
func label(field, value string) string {
	return cmp.Or(labels[field][value], plain(value))
}

package cli

import "cmp"

// DisplayNames maps fixed API values to the words that text output uses for them.
type DisplayNames map[string]string

var (
	DomainKindNames = DisplayNames{"box": "mailbox"}
	DKIMStateNames  = DisplayNames{"waits": "pending", "signs": "active", "old": "retired"}
	DNSStateNames   = DisplayNames{"right": "correct", "doubted": "unconfirmed", "unwatched": "not monitored", "absent": "missing"}
	DNSNoticeNames  = DisplayNames{"waits": "pending", "dropped": "discarded", "new-domain": "grace period"}
	ExceptionNames  = DisplayNames{"asked": "requested"}
	CaseNoteNames   = DisplayNames{"finding": "test result", "answer": "customer reply", "remark": "comment"}
	StageNames      = DisplayNames{"outlawed": "final-blocklist", "blocked": "blocklists", "checked": "scanner-status", "reading": "mime", "proof": "authentication",
		"engines": "scanners", "files": "attachments", "words": "classifier", "lists": "allowlist"}
	CheckNames = DisplayNames{"intake": "inbound", "returned": "bounced", "refused": "rejected", "double-login": "duplicate-login", "stranger": "unknown-client"}
)

// Name returns the display name of value, or value itself if it has none.
func (n DisplayNames) Name(value string) string { return cmp.Or(n[value], value) }

// DisplayName returns the display name of a value, or the value itself for CSV output.
func (a *App) DisplayName(n DisplayNames, value string) string { return a.Label(n.Name(value), value) }

// StateLabels maps the API's names for message states to the terms that the command line uses.
var StateLabels = map[string]string{"waiting": "queued", "returned": "bounced", "refused": "rejected"}

// StateLabel returns the term to display for a message state. CSV output keeps the API's name.
func (a *App) StateLabel(state string) string {
	return a.Label(cmp.Or(StateLabels[state], state), state)
}

// APIState returns the API's name for a term in StateLabels, and any other word unchanged.
func APIState(term string) string {
	for state, label := range StateLabels {
		if label == term {
			return state
		}
	}
	return term
}

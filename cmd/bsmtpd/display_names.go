package main

import "cmp"

// displayNames maps fixed API values to the words that text output uses for them.
type displayNames map[string]string

var (
	domainKindNames = displayNames{"box": "mailbox"}
	dkimStateNames  = displayNames{"waits": "pending", "signs": "active", "old": "retired"}
	dnsStateNames   = displayNames{"right": "correct", "doubted": "unconfirmed", "unwatched": "not monitored", "absent": "missing"}
	dnsNoticeNames  = displayNames{"waits": "pending", "dropped": "discarded", "new-domain": "grace period"}
	exceptionNames  = displayNames{"asked": "requested"}
	caseNoteNames   = displayNames{"finding": "test result", "answer": "customer reply", "remark": "comment"}
	stageNames      = displayNames{"outlawed": "final-blocklist", "blocked": "blocklists", "checked": "scanner-status", "reading": "mime", "proof": "authentication",
		"engines": "scanners", "files": "attachments", "words": "classifier", "lists": "allowlist"}
	checkNames = displayNames{"intake": "inbound", "returned": "bounced", "refused": "rejected", "double-login": "duplicate-login", "stranger": "unknown-client"}
)

func (n displayNames) of(value string) string { return cmp.Or(n[value], value) }

// displayName returns the display name of a value, or the value itself for CSV output.
func (a *app) displayName(n displayNames, value string) string { return a.label(n.of(value), value) }

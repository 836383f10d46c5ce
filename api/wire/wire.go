// Package wire defines the request and response types of the HTTP API, shared by the server and api/client. The
// main resources are [Account], [Domain], [QueueSummary], [QueueRow] and [HistoryRow]. Errors are returned as a
// [Problem], and long-running operations stream [Progress].
//
// Sizes are in bytes and times are in RFC 3339 format, unless a field documents otherwise. The exported names are
// part of the stable interface; doc/reference/glossary.md explains the unusual field names.
package wire

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Prefix is the path prefix of every endpoint.
const Prefix = "/api/v1"

// JSONLines is the media type of streams: one JSON value per line.
const JSONLines = "application/x-ndjson"

// Limits on requests and responses.
const (
	MaxIDs            = 10_000 // message IDs or queue names per action
	MaxProgressErrors = 100    // errors per line of Progress
)

// Problem is the body of an error response (RFC 9457). A stream that fails sends it in a StreamFailure.
type Problem struct {
	Title  string        `json:"title,omitempty"`
	Status int           `json:"status"`           // HTTP status code
	Kind   string        `json:"kind"`             // name of a mail.Kind, such as "not-found"
	Detail string        `json:"detail,omitempty"` // the error and how to fix it
	Code   mail.Code     `json:"code,omitempty"`   // the cause, or else Kind
	Field  string        `json:"field,omitempty" doc:"the field or parameter of the request that caused the error, if it is known"`
	Value  string        `json:"value,omitempty" doc:"the rejected part of the field; set for the codes address-syntax and attachment-missing"`
	Errors []string      `json:"errors,omitempty"` // one error for each invalid field
	Tries  *AttemptsLeft `json:"tries,omitempty" doc:"remaining attempts after a failed login"`

	RetryAfter int `json:"retry_after,omitempty" doc:"set if the rate limit rejected the request: nothing was done, and it can be repeated after this many seconds"`
}

// StreamFailure is the last line of a stream that failed partway. All earlier lines are complete.
type StreamFailure struct {
	Problem *Problem `json:"problem"`
}

// NoSpace is the prefix of the error with which a node reports that its disk is full.
const NoSpace = "the mail store is out of space"

// ObjectStoreFailure is part of the error for a message that cannot be read from the object store right now.
const ObjectStoreFailure = "cannot read the message from the object store"

// LowSpaceWarning is the prefix of the warning from a node that defers all mail because its disk is nearly full.
const LowSpaceWarning = "new mail is refused: "

// OldMembers is the prefix of the warning from a node that defers all mail because other members are too old.
const OldMembers = "this node defers all mail until every member has protocol version "

// NoSTARTTLS is the prefix of the warning from a node whose public MX listener has no certificate.
const NoSTARTTLS = "STARTTLS is not offered"

// ClockSkewWarning is the prefix of the warning from a node whose clock differs from that of most other nodes.
const ClockSkewWarning = "the clock of this machine is "

// Progress is a progress report for an import or a bulk action.
type Progress struct {
	Seen    int64 `json:"seen"`    // records read or messages matched
	Done    int64 `json:"done"`    // items written or acted on
	Created int64 `json:"created"` // imports: the items in Done that were new
	Missing int64 `json:"missing"` // actions: items that no longer exist
	Failed  int64 `json:"failed"`  // items in Seen that failed
	// Barred counts the messages in Seen that only the provider may release. It is set only for actions.
	Barred int64 `json:"barred,omitempty" doc:"quarantined or held messages that the caller is not allowed to act on"`
	// Unsafe is set only for releases from quarantine, including dry runs.
	Unsafe int64 `json:"unsafe,omitempty" doc:"messages to release that were quarantined for a virus, an attachment, a failed scan or a scanner's rule; they never train the classifier"`
	// UnsafeByCategory divides Unsafe by Quarantined.Apart.
	UnsafeByCategory map[string]int64 `json:"unsafe_by_category,omitempty" doc:"unsafe by quarantine category: virus, file, unscanned, rule or unknown"`
	// errors and warnings since the previous line, at most 100
	Errors []string `json:"errors,omitempty"`
	DryRun bool     `json:"dry_run,omitempty"`
	Final  bool     `json:"final,omitempty"` // the operation is complete

	Bytes int64 `json:"bytes,omitempty"` // dry runs of actions: total size of the messages

	MailboxCounts // actions only

	Rescanned *RescanCounts `json:"rescanned,omitempty"` // rescans only
	CleanIDs  []string      `json:"clean_ids,omitempty" doc:"the first 10,000 messages that rescanned.clean counts"`

	Senders []SenderResult `json:"senders,omitempty" doc:"the results of allow_sender so far"`

	Unchanged int64 `json:"unchanged,omitempty" doc:"imports: items in done that already matched; actions: unaffected messages, which are not in done"`

	Warnings []string `json:"warnings,omitempty" doc:"what still stops the mail after a release or retry, such as a hold on its queue"`

	Waits string `json:"waits,omitempty" doc:"what the action is currently waiting for"` // an action waits at most 30 seconds

	Undo *ActionRef `json:"undo,omitempty"` // set if the action can be undone; see Action.Undo

	// The remaining fields are set only for imports.
	Domains int64    `json:"domains,omitempty"` // domains added or changed, including those in account records
	Changes []Change `json:"changes,omitempty"` // changes since the previous line; dry runs only, and what a sync disables or removes

	// These are set only for a sync.
	Disabled       int64 `json:"disabled,omitempty" doc:"accounts that a sync has disabled"`
	RemovedDomains int64 `json:"removed_domains,omitempty" doc:"domains that a sync has removed"`
	KeptDomains    int64 `json:"kept_domains,omitempty" doc:"domains that have left their rows, but that a sync keeps because they have user mailboxes"`
	Moved          int64 `json:"moved,omitempty" doc:"accounts that a sync has skipped because they move or have moved to another cluster; they are not in seen"`

	// The rows that a forward import has skipped. They are not in Seen.
	InactiveRows   int64 `json:"inactive_rows,omitempty" doc:"rows of a forward import that were skipped because they are inactive"`
	PlainMailboxes int64 `json:"plain_mailboxes,omitempty" doc:"addresses of a forward import that were skipped because they are their only destination"`

	NoEffect      string `json:"no_effect,omitempty"`       // explains the first record with a changed setting that has no effect
	NoEffectCount int64  `json:"no_effect_count,omitempty"` // the number of such records
}

// AddUnsafe counts n unsafe messages of a quarantine category.
func (p *Progress) AddUnsafe(category string, n int64) {
	if p.UnsafeByCategory == nil {
		p.UnsafeByCategory = map[string]int64{}
	}
	p.Unsafe += n
	p.UnsafeByCategory[category] += n
}

// DescribeUnsafe describes the unsafe messages of a release, as in "3 may be harmful (failed scan: 2, virus: 1)".
func (p *Progress) DescribeUnsafe() string {
	labels := map[string]string{"file": "blocked attachment", "unscanned": "failed scan", "rule": "scanner rule", "unknown": "unknown reason"}
	var counts []string
	for _, category := range slices.Sorted(maps.Keys(p.UnsafeByCategory)) {
		counts = append(counts, fmt.Sprintf("%s: %d", cmp.Or(labels[category], category), p.UnsafeByCategory[category]))
	}
	return fmt.Sprintf("%d may be harmful (%s)", p.Unsafe, strings.Join(counts, ", "))
}

// DefaultMaxRemovals is how many accounts and domains a sync may disable or remove, unless the request says otherwise.
const DefaultMaxRemovals = 10

// Change describes how an import would change an account, a domain or a forward.
type Change struct {
	Object string  `json:"object" example:"account/jansen"`
	New    bool    `json:"new,omitempty"` // the object does not exist yet
	Fields []Field `json:"fields,omitempty"`

	Removed bool `json:"removed,omitempty" doc:"a sync removes the domain"`
}

// Field is a changed field with its old and new values, formatted as in an import file.
type Field struct {
	Name string `json:"name"`
	Old  string `json:"old"`
	New  string `json:"new"`
}

// Empty is a successful response without data.
type Empty struct{}

// Hold records who put a message or queue on hold, why and for how long.
type Hold struct {
	By     string    `json:"by"`
	Reason string    `json:"reason,omitempty"`
	At     time.Time `json:"at"`
	Until  time.Time `json:"until,omitzero"` // zero if the hold lasts until it is released
	Virus  string    `json:"virus,omitempty" doc:"the virus that a rescan has found; only an operator can release the message, by its ID"`
	Spam   bool      `json:"spam,omitempty" doc:"outbound mail is held as spam; a release lets its text pass for its sender"`
}

// Verdict is the outcome of a diagnostic check.
type Verdict string

// Verdicts, in order of increasing severity. Skipped means that the check was not requested or could not be made.
const (
	Skipped Verdict = "skip"
	OK      Verdict = "ok"
	Warn    Verdict = "warn"
	Bad     Verdict = "bad"
)

// Check is the result of one diagnostic check.
type Check struct {
	Name    string  `json:"name"` // such as "mx" or "port25"
	Verdict Verdict `json:"verdict" enum:"skip,ok,warn,bad"`
	Found   string  `json:"found"`            // the finding
	Advice  string  `json:"advice,omitempty"` // recommended action

	Says string `json:"says,omitempty" doc:"the finding worded for the customer; present only if a locale is requested"`
	Do   string `json:"do,omitempty" doc:"recommended action for the customer"`
	Said string `json:"said,omitempty" doc:"verbatim reply of a remote server or reason of an operator, or else an error in the requested locale"`

	Failure Failure `json:"failure,omitempty" doc:"class of the error in said, or in a route test's found: deferred (4xx), rejected (5xx), refused, no-name, dns, timeout, unreachable, tls, lost or other. Later releases may add more"`

	FailureID int `json:"failure_id,omitempty" doc:"within one diagnosis, the checks and routes that report the same failure have the same number"`
}

// Worse returns the more severe of two verdicts.
func Worse(a, b Verdict) Verdict {
	if severity(b) > severity(a) {
		return b
	}
	return a
}

func severity(v Verdict) int {
	for i, w := range []Verdict{Skipped, OK, Warn, Bad} {
		if v == w {
			return i
		}
	}
	return 0
}

// httpStatuses maps error kinds to HTTP status codes.
var httpStatuses = map[mail.Kind]int{
	mail.Other: 500, mail.Invalid: 422, mail.NotFound: 404, mail.Exists: 409, mail.Conflict: 409, mail.OverQuota: 507,
	mail.Limit: 429, mail.Unavailable: 503, mail.LowSpace: 507, mail.Denied: 403, mail.Broken: 500,
}

// StatusOf returns the HTTP status code for an error kind.
func StatusOf(k mail.Kind) int { return httpStatuses[k] }

// KindOf returns the error kind for an HTTP status code, for responses that do not specify a kind.
func KindOf(status int) mail.Kind {
	switch status {
	case 401, 403:
		return mail.Denied
	case 404:
		return mail.NotFound
	case 409, 412:
		return mail.Conflict
	case 413, 429, 431:
		return mail.Limit
	case 502, 503, 504:
		return mail.Unavailable
	case 507:
		return mail.LowSpace
	}
	if status >= 400 && status < 500 {
		return mail.Invalid
	}
	return mail.Other
}

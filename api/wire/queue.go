package wire

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Message states, used in QueueRow.QueueName and Filter.State.
const (
	StateActive   = "active"   // a delivery session is running for its queue
	StateDeferred = "deferred" // waiting for the next delivery attempt
	StateHold     = "hold"     // the message or its queue is on hold, or delivery is suspended
	StateMailbox  = "mailbox"  // stored in a mailbox for the customer to fetch
	StateTrash    = "trash"    // removed or bounced; can be requeued

	StateQuarantine = "quarantine" // quarantined by the filter
)

// StateDeleted is mail that a customer has deleted by POP3, IMAP or webmail. An operator can restore
// it into the mailbox: see Action.Deleted.
const StateDeleted = "deleted"

// StateBounced selects the bounced messages in the trash. It is valid only in a Filter.
const StateBounced = "returned"

// StateQueued selects the mail that awaits delivery: active, deferred or on hold. It is valid only in a Filter.
const StateQueued = "waiting"

// InTrash reports whether state denotes removed, bounced or deleted mail, which can be requeued.
func InTrash(state string) bool {
	return state == StateTrash || state == StateBounced || state == StateDeleted
}

// QueueRow is one message in one queue. Its JSON names follow Postfix's postqueue -j.
type QueueRow struct {
	QueueName   string      `json:"queue_name" doc:"the state: active, deferred, hold, mailbox, quarantine, trash or deleted"`
	QueueID     string      `json:"queue_id"`
	ArrivalTime int64       `json:"arrival_time" doc:"Unix time in seconds"`
	MessageSize int64       `json:"message_size" doc:"size in bytes"`
	Sender      string      `json:"sender" doc:"MAILER-DAEMON for the null sender; unknown for imported or uploaded mail"`
	Recipients  []Recipient `json:"recipients"`
	Account     mail.Login  `json:"account,omitempty" doc:"empty for outbound mail"`
	Queue       string      `json:"queue" doc:"account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN"`
	Attempts    int         `json:"attempts" doc:"delivery attempts in which this message was tried and deferred"`
	Failures    int         `json:"failures,omitempty" doc:"consecutive failed attempts on its queue or route; all but the last may predate this message"`
	NextAttempt int64       `json:"next_attempt,omitempty" doc:"Unix time in seconds; 0 if no attempt is scheduled"`
}

// Tries formats the number of delivery attempts for display. Attempts that failed before the message was sent are
// counted only per queue, so some of them may predate the message.
func (r *QueueRow) Tries() string {
	switch {
	case r.Failures <= r.Attempts:
		return strconv.Itoa(r.Attempts)
	case r.Failures == 1:
		return "1"
	}
	return fmt.Sprintf("%d consecutive failures for its queue (some may predate this message)", r.Failures)
}

// NullSender represents the null reverse-path (<>) in responses such as QueueRow.
const NullSender = "MAILER-DAEMON"

// UnknownSender represents the sender of a message without an envelope, such as imported or uploaded mail.
const UnknownSender = "unknown"

// Recipient is a pending recipient of a queued message.
type Recipient struct {
	Address     string `json:"address"`
	DelayReason string `json:"delay_reason,omitempty" doc:"the last response or error for this recipient"`

	EarliestBounce int64 `json:"earliest_bounce,omitempty" doc:"Unix time from which a repeated rejection can bounce the message for this recipient"`
}

// Message holds the details of a message, with one row for each queue that contains it.
type Message struct {
	QueueID string          `json:"queue_id"`
	Rows    []MessageInfo   `json:"rows"`
	Queues  []*QueueSummary `json:"queues,omitempty"`

	From      string `json:"from,omitempty" doc:"decoded From header"`
	Subject   string `json:"subject,omitempty"`
	MessageID string `json:"message_id,omitempty"`
}

// MessageInfo is a QueueRow with the rest of the message's envelope and status.
type MessageInfo struct {
	QueueRow
	Arrived  time.Time `json:"arrived"`
	EnvID    string    `json:"envid,omitempty"`
	Return   string    `json:"ret,omitempty" doc:"DSN RET parameter: FULL or HDRS"`
	UTF8     bool      `json:"smtputf8,omitempty"`
	EightBit bool      `json:"8bitmime,omitempty"`
	Hold     *Hold     `json:"hold,omitempty"`
	RetryAt  time.Time `json:"retry_at,omitzero"`
	Expires  time.Time `json:"expires,omitzero"`
	Removed  *Hold     `json:"removed,omitempty" doc:"who removed the message, the reason, and the deadline for requeuing it"`
	Returned []string  `json:"returned,omitempty" doc:"for a removed message: the recipients that bounced"`
}

// Ages lists the upper bounds of the age buckets in minutes, as in Postfix's qshape. One additional bucket counts
// all older messages.
var Ages = [...]int{5, 10, 20, 40, 80, 160, 320, 640, 1280}

// Buckets holds message counts by age; see Ages.
type Buckets [len(Ages) + 1]int64

// RoundAges lists the upper bounds of a second set of age buckets, for tables. Unlike Ages, they are round durations,
// and distinguish an outage of one day from a longer one. One additional bucket counts all older messages.
var RoundAges = [...]time.Duration{10 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour, 72 * time.Hour}

// RoundBuckets holds message counts by age; see RoundAges.
type RoundBuckets [len(RoundAges) + 1]int64

// Count counts a message of the given age.
func (b *RoundBuckets) Count(age time.Duration) {
	i, _ := slices.BinarySearch(RoundAges[:], age)
	b[i]++
}

// Add adds the counts of other to b.
func (b *RoundBuckets) Add(other RoundBuckets) {
	for i, n := range other {
		b[i] += n
	}
}

// QueueSummary is the size and delivery state of one queue.
type QueueSummary struct {
	Queue    string     `json:"queue"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Bytes    int64      `json:"bytes"`
	Ages     []int64    `json:"ages,omitempty" doc:"message counts by age: up to 5, 10, 20, 40, 80, 160, 320, 640 and 1280 minutes, and older; omitted if ages=false"`
	Oldest   time.Time  `json:"oldest,omitzero" doc:"arrival time of the oldest message"`

	RoundAges RoundBuckets `json:"round_ages,omitzero" doc:"like ages: up to 10 minutes, 1 hour, 6 hours, 1 day and 3 days, and older"`

	QuotaBytes   int64   `json:"quota_bytes,omitempty"`
	UsedBytes    int64   `json:"used_bytes,omitempty" doc:"total size of the queue and mailbox"`
	QuotaPercent float64 `json:"quota_percent,omitempty"`

	NextAttempt time.Time `json:"next_attempt,omitzero"`
	NextCause   string    `json:"next_cause,omitempty" doc:"trigger of the next attempt, such as login, operator, new, retry (a fast retry), timer or sweep"`
	Active      string    `json:"active,omitempty" doc:"the node that is currently delivering the queue"`
	Failing     bool      `json:"failing,omitempty"`
	Failures    int       `json:"failures,omitempty" doc:"consecutive failed delivery attempts"`
	LastAttempt time.Time `json:"last_attempt,omitzero"`
	LastCause   string    `json:"last_cause,omitempty"`
	LastOutcome string    `json:"last_outcome,omitempty"`
	LastWords   string    `json:"last_words,omitempty" doc:"the remote server's last response"`
	LastFailure Failure   `json:"last_failure,omitempty" doc:"class of last_words; see failure in Check"`
	LastRemote  string    `json:"last_remote,omitempty"`
	LastBanner  string    `json:"last_banner,omitempty"`
	LastSuccess time.Time `json:"last_success,omitzero"`
	LastLogin   time.Time `json:"last_login,omitzero"`
	LastTrigger time.Time `json:"last_login_trigger,omitzero"`
	Debounced   int64     `json:"debounced,omitempty" doc:"logins debounced since the last one that triggered delivery"`
	Hold        *Hold     `json:"hold,omitempty"`
	Suspended   string    `json:"suspended,omitempty" doc:"scope of the suspension that applies to the queue"`

	HeldMessages int64 `json:"held_messages,omitempty" doc:"individually held messages; not counted if ages=false"`

	Refuses      string    `json:"refuses,omitempty" doc:"why the server refuses all mail: login, encryption, name, address, relay, forwarding, system or everybody (no reason given)"`
	RefusesWords string    `json:"refuses_words,omitempty" doc:"the server's response when refusing"`
	RefusesSince time.Time `json:"refuses_since,omitzero"`
}

// FailingSince estimates when the queue's attempts began to fail: the later of the last success and the arrival of
// the oldest message.
func (q *QueueSummary) FailingSince() time.Time {
	if q.LastSuccess.After(q.Oldest) {
		return q.LastSuccess
	}
	return q.Oldest
}

// AcceptsNothing reports whether the server's last reply was 4xx or 5xx and it has accepted nothing since the oldest
// message arrived. An attempt in progress does not change the result.
func (q *QueueSummary) AcceptsNothing() bool {
	refused := q.WasDeferred() || q.lastFailure() == FailureRejected
	return refused && q.Oldest.Before(q.LastAttempt) && q.LastSuccess.Before(q.Oldest)
}

// WasDeferred reports whether the server's last reply was 4xx.
func (q *QueueSummary) WasDeferred() bool { return q.lastFailure() == FailureDeferred }

func (q *QueueSummary) lastFailure() Failure {
	if q.LastFailure == "" {
		return legacyReplyFailure(q.LastWords)
	}
	return q.LastFailure
}

// Filter selects messages. A message must match all the fields that are set, so the zero Filter matches every
// message in a queue or mailbox.
type Filter struct {
	Account   mail.Login `json:"account,omitempty" query:"account" minLength:"1" doc:"match the account's queue and mailbox, or with way its sent mail"`
	Queue     string     `json:"queue,omitempty" query:"queue" minLength:"1" doc:"account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN"`
	Domain    string     `json:"domain,omitempty" query:"domain" minLength:"1" doc:"recipient domain"`
	Sender    string     `json:"sender,omitempty" query:"sender" minLength:"1" doc:"a full address, @domain or *substring*; <> for the null sender; unknown for none"`
	Recipient string     `json:"recipient,omitempty" query:"recipient" minLength:"1" doc:"same format as sender"`
	Whom      string     `json:"whom,omitempty" query:"whom" minLength:"1" doc:"match as a blocklist entry would: a sender address (ignoring address tags), a sender domain including subdomains, or a client IP address or network such as 192.0.2.1 or 192.0.2.0/24"`
	MinAge    string     `json:"min_age,omitempty" query:"min_age" minLength:"1" doc:"minimum age, such as 90s, 20m, 4h or 3d" example:"4h"`
	MaxAge    string     `json:"max_age,omitempty" query:"max_age" minLength:"1" doc:"maximum age; more than 0"`
	MinSize   int64      `json:"min_size,omitempty" query:"min_size" doc:"size in bytes"`
	MaxSize   int64      `json:"max_size,omitempty" query:"max_size" doc:"size in bytes; 0 for no limit"`
	State     string     `json:"state,omitempty" query:"state" minLength:"1" doc:"active, deferred, hold, waiting (those three), mailbox, quarantine, trash, returned (bounced mail in the trash) or deleted (by the customer); defaults to all except quarantine, trash and deleted"`
	Rule      uint64     `json:"rule,omitempty" query:"rule" minimum:"1" doc:"match mail held or suspended by this rule number"`

	Since   time.Time `json:"since,omitzero" query:"since" doc:"earliest arrival time, inclusive"`
	Until   time.Time `json:"until,omitzero" query:"until" doc:"latest arrival time, inclusive"`
	Subject string    `json:"subject,omitempty" query:"subject" minLength:"1" doc:"part of the subject, ignoring case; only for quarantined mail, and if the caller may read mail"`
	From    string    `json:"from,omitempty" query:"from" minLength:"1" doc:"like from in the history, or part of the author's name; only for quarantined mail. The From header, which can be forged, is searched only if the caller may read mail"`

	Folder string `json:"folder,omitempty" query:"folder" minLength:"1" doc:"match mailbox mail by its folder's name or special use, such as Junk"`

	HeldFor string `json:"held_for,omitempty" query:"held_for" minLength:"1" doc:"match outbound mail that was held because this sending server was unsafe: LOGIN/SERVER, or LOGIN for all of an account's servers; both include mail from its former addresses"`

	Way    string `json:"way,omitempty" query:"way" enum:"sent" doc:"match outbound mail that customers submitted, but not forwards; only for staff"`
	SentBy string `json:"sent_by,omitempty" query:"sent_by" minLength:"1" doc:"like way, for one sender: a sending server's IP address, LOGIN/SERVER or LOGIN"`
}

// FilterTerm is one condition of a Filter, named as its query parameter.
type FilterTerm struct{ Name, Value string }

// Terms returns the conditions that are set, with times in the given layout.
func (f *Filter) Terms(layout string) []FilterTerm {
	instant := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.UTC().Format(layout)
	}
	number := func(n any) string { return strings.TrimPrefix(fmt.Sprint(n), "0") } // 0 means no condition
	terms := []FilterTerm{
		{"account", string(f.Account)}, {"way", f.Way}, {"sent_by", f.SentBy}, {"queue", f.Queue}, {"folder", f.Folder}, {"domain", f.Domain},
		{"sender", f.Sender}, {"from", f.From}, {"recipient", f.Recipient}, {"subject", f.Subject},
		{"since", instant(f.Since)}, {"until", instant(f.Until)}, {"whom", f.Whom}, {"min_age", f.MinAge}, {"max_age", f.MaxAge},
		{"min_size", number(f.MinSize)}, {"max_size", number(f.MaxSize)}, {"state", f.State}, {"rule", number(f.Rule)}, {"held_for", f.HeldFor},
	}
	return slices.DeleteFunc(terms, func(t FilterTerm) bool { return t.Value == "" })
}

// WaySent is the value of Filter.Way that selects outbound mail.
const WaySent = "sent"

// SelectsSent reports whether the filter selects only outbound mail that customers have submitted.
func (f *Filter) SelectsSent() bool { return f.Way == WaySent || f.SentBy != "" }

// Quarantined is a message in an account's quarantine.
type Quarantined struct {
	QueueID    string     `json:"queue_id"`
	Account    mail.Login `json:"account"`
	Sender     string     `json:"sender" doc:"MAILER-DAEMON for the null sender"`
	Recipients []string   `json:"recipients"`
	Size       int64      `json:"size" doc:"size in bytes"`
	Arrived    time.Time  `json:"arrived"`
	Expires    time.Time  `json:"expires,omitzero" doc:"when the message is deleted, without notification"`
	Verdict    string     `json:"verdict" doc:"filter verdict: quarantine, or reject if the message was accepted for other recipients"`
	Score      float64    `json:"score" doc:"spam score"`
	Reason     string     `json:"reason,omitempty"`
	Signals    []Signal   `json:"signals,omitempty" doc:"the parts of the score, if reason lists them"`
	Cause      string     `json:"cause,omitempty" doc:"machine-readable reason; see HistoryRow"`
	Settings   []string   `json:"settings,omitempty" doc:"keys of the settings that caused the quarantine: attachment settings, or certain-spam"`
	Apart      string     `json:"apart,omitempty" doc:"quarantine category, if not ordinary spam: virus, unscanned, rule or file (attachment)"`
	Barred     string     `json:"barred,omitempty" doc:"why the caller cannot release the message, and what to do; empty if allowed"`

	From    string `json:"from,omitempty" doc:"decoded From header; only with words=true or for a single message"`
	Subject string `json:"subject,omitempty"`
	Words   string `json:"words,omitempty" doc:"preview of the message body"`
}

// HeaderFields holds the headers needed to check whether a message passed through this system.
type HeaderFields struct {
	Summary   []string `json:"summary" maxItems:"20" doc:"values of all X-Bsmtpd-Filter headers"`
	MessageID string   `json:"message_id,omitempty" doc:"the Message-ID header, unfolded but otherwise unchanged; likewise for date and from"`
	Date      string   `json:"date,omitempty"`
	From      string   `json:"from,omitempty"`
	Received  []string `json:"received,omitempty" maxItems:"50" doc:"values of all Received headers, topmost first; used to find the message in the history"`
}

// HeaderCheck is the result of checking HeaderFields.
type HeaderCheck struct {
	Result string `json:"result" enum:"genuine,altered,absent,expired"`
	Means  string `json:"means" doc:"explanation of the result"`
	Advice string `json:"advice" doc:"recommended action"`

	Verdict string    `json:"verdict,omitempty" doc:"filter verdict, if the header is genuine; unfiltered if the inbound filter did not check the message"`
	Score   float64   `json:"score,omitempty"`
	Node    string    `json:"node,omitempty" doc:"the node that received the message"`
	Time    time.Time `json:"time,omitzero"`

	Message *HistoryRow `json:"message,omitempty" doc:"the history entry that matches the Received headers, if any"`
	Sender  mail.Login  `json:"sender,omitempty" doc:"the customer who sent the message, to a remote domain or another customer"`
}

// Action is a request to apply an action to messages, which are selected by ID or by a filter.
type Action struct {
	Action string   `json:"action" enum:"hold,release,retry,bounce,remove,requeue,purge,rescan"`
	IDs    []string `json:"ids,omitempty" maxItems:"10000" doc:"queue IDs; the action applies in every queue that contains them, except mailboxes. QUEUE:QUEUE_ID selects one copy, also in a mailbox"`
	Filter *Filter  `json:"filter,omitempty" doc:"an alternative to ids; with ids, only the state waiting or mailbox is allowed. Mail stored in a mailbox is included only if the filter names the mailbox, a folder, the state mailbox or the rule that holds it"`
	All    bool     `json:"all,omitempty" doc:"must be true if the filter is empty, or has only state and way"`
	DryRun bool     `json:"dry_run,omitempty" doc:"count the matching messages without changing them"`
	Reason string   `json:"reason,omitempty" maxLength:"500" doc:"reason to record in the audit log"`

	Deleted bool `json:"deleted,omitempty" doc:"requeue and purge: only mail that customers have deleted; requeue restores it into the mailbox. Without this, requeue skips such mail and purge includes it. Not for customers"`

	FormerAccount bool `json:"former_account,omitempty" doc:"requeue: also restore the mail of a removed account into the account that has its login now. Use it only if both are the same customer. Not for customers"`

	// At, Queues, Without and Undo narrow a filter, typically after a preview (see Selection).
	At      time.Time  `json:"at,omitzero" doc:"evaluate the filter as of this time; ages are relative to it, and later arrivals are excluded"`
	Queues  []string   `json:"queues,omitempty" minItems:"1" maxItems:"10000" doc:"restrict the action to these queues"`
	Without []string   `json:"without,omitempty" maxItems:"1000" doc:"queue IDs to exclude"`
	Undo    *ActionRef `json:"undo,omitempty" doc:"restrict the action to messages affected by this earlier action"`

	Learn bool `json:"learn,omitempty" doc:"for quarantined mail: train the account's classifier on released messages as ham and removed messages as spam. A mailbox user can set it only for a release, which trains their own mailbox. A release never trains on mail of a category in apart"`

	AllowSender bool `json:"allow_sender,omitempty" doc:"for a release from quarantine by at most 100 ids: also add each authenticated From address to the account's allowlist. Not for mailbox users, single recipients or the help desk"`
}

// UnchangedReasons says for each action why it has no effect on the messages that Progress.Unchanged counts.
var UnchangedReasons = map[string]string{"hold": "already on hold", "release": "not on hold individually", "retry": "on hold or suspended"}

// RescanCounts holds the results of the action rescan. In a dry run, they say what would change.
type RescanCounts struct {
	Spam    int64 `json:"spam" doc:"messages that are now tagged as spam"`
	NotSpam int64 `json:"not_spam" doc:"messages that have lost the tag of an earlier rescan"`
	Viruses int64 `json:"viruses" doc:"messages that are now held because of a virus"`
	Skipped int64 `json:"skipped" doc:"unchecked messages: not in the push queue of a filtered account, or exempt"`

	Exempt    int64 `json:"exempt,omitempty" doc:"of skipped: messages that are held or never rescanned for spam, when there is no clamd"`
	VirusOnly int64 `json:"virus_only,omitempty" doc:"of done: messages that are held or never rescanned for spam, and in which clamd found nothing"`
	Clean     int64 `json:"clean,omitempty" doc:"messages that stay held for a virus that clamd no longer finds"`
}

// Plus returns the sum of c and other. Either may be nil, and so is the sum if both are.
func (c *RescanCounts) Plus(other *RescanCounts) *RescanCounts {
	if c == nil || other == nil {
		return cmp.Or(c, other)
	}
	return &RescanCounts{c.Spam + other.Spam, c.NotSpam + other.NotSpam, c.Viruses + other.Viruses, c.Skipped + other.Skipped,
		c.Exempt + other.Exempt, c.VirusOnly + other.VirusOnly, c.Clean + other.Clean}
}

// ActionRef identifies an earlier hold, bounce or removal by user and time range, so that it can be undone.
type ActionRef struct {
	By    string    `json:"by"`
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
}

// Selection is a preview of the messages that an Action would affect.
type Selection struct {
	At       time.Time        `json:"at" doc:"pass this value with the action to restrict it to the previewed messages"`
	Messages int64            `json:"messages"`
	Bytes    int64            `json:"bytes"`
	Queues   []QueueSelection `json:"queues" doc:"up to 100 queues, by descending message count"`
	All      int64            `json:"all" doc:"total number of affected queues"`
	Pushing  int64            `json:"pushing" doc:"affected queues with an active delivery session; messages in transit may still arrive"`
	Subjects []Subject        `json:"subjects" doc:"subjects from a sample of the messages, most frequent first"`
	Looked   int64            `json:"looked" doc:"number of messages sampled for subjects"`
	Kept     int64            `json:"kept" doc:"seconds for which removed mail can be restored"`

	Spam        int64 `json:"spam,omitempty" doc:"selected messages that are held as outbound spam"`
	SkippedSpam int64 `json:"skipped_spam,omitempty" doc:"held spam that a release skips, because the filter names no sender"`
	Unchanged   int64 `json:"unchanged,omitempty" doc:"matching messages on which a hold, release or retry has no effect; they are not in messages"`

	MailboxCounts
}

// MailboxCounts reports how an action affects the mail that customers store in mailboxes.
type MailboxCounts struct {
	InMailboxes      int64 `json:"in_mailboxes,omitempty" doc:"affected messages that are stored in mailboxes, or are restored into them"`
	SkippedMailboxes int64 `json:"skipped_in_mailboxes,omitempty" doc:"matching messages that are skipped because the action does not name their mailbox"`
	Deleted          int64 `json:"deleted,omitempty" doc:"affected messages that customers have deleted"`
}

// Add adds other to c.
func (c *MailboxCounts) Add(other MailboxCounts) {
	c.InMailboxes += other.InMailboxes
	c.SkippedMailboxes += other.SkippedMailboxes
	c.Deleted += other.Deleted
}

// QueueSelection summarizes the messages of a Selection in one queue.
type QueueSelection struct {
	Queue    string     `json:"queue"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Stay     int64      `json:"stay" doc:"messages in the queue that are not selected"`
	Bytes    int64      `json:"bytes"`
	First    time.Time  `json:"first" doc:"arrival time of the oldest selected message"`
	Last     time.Time  `json:"last"`
}

// Subject counts the sampled messages of a Selection that have the same subject.
type Subject struct {
	Text     string `json:"text"`
	Messages int64  `json:"messages"`
	ID       string `json:"id" doc:"queue ID of one message with this subject"`
	Sender   string `json:"sender"`
}

// QueueHold is a request to put a queue on hold, including mail that arrives later.
type QueueHold struct {
	Reason string    `json:"reason,omitempty" maxLength:"500"`
	Until  time.Time `json:"until,omitzero"`
}

// QueueRetry is a request to retry the named queues, or all queues, immediately.
type QueueRetry struct {
	Queues []string `json:"queues,omitempty" maxItems:"10000"`
	All    bool     `json:"all,omitempty"`
}

// Triggered is the result of retrying one queue.
type Triggered struct {
	Messages int64  `json:"messages" doc:"number of queued messages"`
	State    string `json:"state" doc:"due, busy (delivery is already in progress), empty or held"`
	Node     string `json:"node,omitempty" doc:"if busy, the delivering node; remaining mail is retried as soon as it finishes"`
}

package wire

import (
	"fmt"
	"strconv"
	"time"

	"bsmtpd/mail"
)

// The states of a message, in the field queue_name.
const (
	StateActive   = "active"   // a session works on its queue
	StateDeferred = "deferred" // it waits for the next attempt
	StateHold     = "hold"     // the message or its queue is held, or delivery suspended
	StateMailbox  = "mailbox"  // it waits to be collected
	StateTrash    = "trash"    // it was removed or returned, and can be requeued

	StateQuarantine = "quarantine" // the filter keeps it from the customer
)

// StateDeleted is mail that a customer has deleted by POP3, IMAP or webmail. An operator can restore
// it into the mailbox: see Action.Deleted.
const StateDeleted = "deleted"

// StateReturned is for filters: what of the trash was returned to its sender.
const StateReturned = "returned"

// InTrash reports a state of what can be requeued.
func InTrash(state string) bool {
	return state == StateTrash || state == StateReturned || state == StateDeleted
}

// QueueRow is one message in one queue, with the names of postqueue -j.
type QueueRow struct {
	QueueName   string      `json:"queue_name" doc:"the state: active, deferred, hold, mailbox, quarantine, trash or deleted"`
	QueueID     string      `json:"queue_id"`
	ArrivalTime int64       `json:"arrival_time" doc:"unix seconds"`
	MessageSize int64       `json:"message_size" doc:"bytes"`
	Sender      string      `json:"sender" doc:"MAILER-DAEMON for the null sender"`
	Recipients  []Recipient `json:"recipients"`
	Account     mail.Login  `json:"account,omitempty" doc:"empty for mail to the world"`
	Queue       string      `json:"queue" doc:"account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN"`
	Attempts    int         `json:"attempts" doc:"attempts in which its turn came and it was put off"`
	Failures    int         `json:"failures,omitempty" doc:"attempts on its queue in a row that failed, of which it has seen at least the last"`
	NextAttempt int64       `json:"next_attempt,omitempty" doc:"unix seconds; 0: none is due"`
}

// Tries is how often it was tried, as people read it. Of attempts in which its turn never came only those on its queue
// are counted, and some may be older than the message.
func (r *QueueRow) Tries() string {
	switch {
	case r.Failures <= r.Attempts:
		return strconv.Itoa(r.Attempts)
	case r.Failures == 1:
		return "1"
	}
	return fmt.Sprintf("%d in a row on its queue, some perhaps before it came", r.Failures)
}

func (r *QueueRow) fields(l *line) {
	l.text("queue_name", &r.QueueName, always)
	l.text("queue_id", &r.QueueID, always)
	l.number("arrival_time", &r.ArrivalTime, always)
	l.number("message_size", &r.MessageSize, always)
	l.text("sender", &r.Sender, always)
	l.recipients("recipients", &r.Recipients)
	l.text("account", (*string)(&r.Account), false)
	l.text("queue", &r.Queue, always)
	l.count("attempts", &r.Attempts, always)
	l.count("failures", &r.Failures, false)
	l.number("next_attempt", &r.NextAttempt, false)
}

// NullSender is how the null reverse-path stands in a QueueRow.
const NullSender = "MAILER-DAEMON"

// Recipient is one that is still to be reached.
type Recipient struct {
	Address     string `json:"address"`
	DelayReason string `json:"delay_reason,omitempty" doc:"what was last said about it"`
}

func (r *Recipient) fields(l *line) {
	l.text("address", &r.Address, always)
	l.text("delay_reason", &r.DelayReason, false)
}

// Message is all that is known of a message: what its rows say, one for each queue.
type Message struct {
	QueueID string          `json:"queue_id"`
	Rows    []MessageInfo   `json:"rows"`
	Queues  []*QueueSummary `json:"queues,omitempty"`

	From      string `json:"from,omitempty" doc:"its author, as people read it"`
	Subject   string `json:"subject,omitempty"`
	MessageID string `json:"message_id,omitempty"`
}

// MessageInfo is one row with the rest of its envelope.
type MessageInfo struct {
	QueueRow
	Arrived  time.Time `json:"arrived"`
	EnvID    string    `json:"envid,omitempty"`
	Return   string    `json:"ret,omitempty" doc:"FULL or HDRS"`
	UTF8     bool      `json:"smtputf8,omitempty"`
	EightBit bool      `json:"8bitmime,omitempty"`
	Hold     *Hold     `json:"hold,omitempty"`
	RetryAt  time.Time `json:"retry_at,omitzero"`
	Expires  time.Time `json:"expires,omitzero"`
	Removed  *Hold     `json:"removed,omitempty" doc:"who removed it, why, and until when it can be requeued"`
	Returned []string  `json:"returned,omitempty" doc:"with removed: recipients whose failure the sender is told of"`
}

// Ages are the upper ends of the age buckets of a QueueSummary in minutes, as
// qshape has them; the last bucket has what is older.
var Ages = [...]int{5, 10, 20, 40, 80, 160, 320, 640, 1280}

// Buckets is how many messages have which age.
type Buckets [len(Ages) + 1]int64

// QueueSummary is one queue.
type QueueSummary struct {
	Queue    string     `json:"queue"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Bytes    int64      `json:"bytes"`
	Ages     []int64    `json:"ages,omitempty" doc:"messages up to 5, 10, 20, 40, 80, 160, 320, 640, 1280 minutes old, and older; not given where ages=false"`
	Oldest   time.Time  `json:"oldest,omitzero" doc:"arrival of the oldest message"`

	QuotaBytes   int64   `json:"quota_bytes,omitempty"`
	UsedBytes    int64   `json:"used_bytes,omitempty" doc:"queue and mailbox together"`
	QuotaPercent float64 `json:"quota_percent,omitempty"`

	NextAttempt time.Time `json:"next_attempt,omitzero"`
	NextCause   string    `json:"next_cause,omitempty" doc:"login, operator, new, timer, sweep …"`
	Active      string    `json:"active,omitempty" doc:"node whose session works on it now"`
	Failing     bool      `json:"failing,omitempty"`
	Failures    int       `json:"failures,omitempty" doc:"failed attempts in a row"`
	LastAttempt time.Time `json:"last_attempt,omitzero"`
	LastCause   string    `json:"last_cause,omitempty"`
	LastOutcome string    `json:"last_outcome,omitempty"`
	LastWords   string    `json:"last_words,omitempty" doc:"the other side's own words"`
	LastRemote  string    `json:"last_remote,omitempty"`
	LastBanner  string    `json:"last_banner,omitempty"`
	LastSuccess time.Time `json:"last_success,omitzero"`
	LastLogin   time.Time `json:"last_login,omitzero"`
	LastTrigger time.Time `json:"last_login_trigger,omitzero"`
	Debounced   int64     `json:"debounced,omitempty" doc:"logins debounced since the last one that triggered"`
	Hold        *Hold     `json:"hold,omitempty"`
	Suspended   string    `json:"suspended,omitempty" doc:"scope of the suspension that stops it"`

	HeldMessages int64 `json:"held_messages,omitempty" doc:"messages that are held one by one; not counted where ages=false"`

	Refuses      string    `json:"refuses,omitempty" doc:"its server takes no mail at all, because of: login, encryption, name, address, relay, forwarding, system or everybody"`
	RefusesWords string    `json:"refuses_words,omitempty" doc:"what it says"`
	RefusesSince time.Time `json:"refuses_since,omitzero"`
}

// FailingSince is from when on its attempts fail: since the last success, or since there is mail.
func (q *QueueSummary) FailingSince() time.Time {
	if q.LastSuccess.After(q.Oldest) {
		return q.LastSuccess
	}
	return q.Oldest
}

// LeavesAll reports a server that has answered, and taken nothing since the oldest mail came. That an attempt is under
// way does not make it better.
func (q *QueueSummary) LeavesAll() bool {
	refused := len(q.LastWords) > 3 && (q.LastWords[0] == '4' || q.LastWords[0] == '5') && (q.LastWords[3] == ' ' || q.LastWords[3] == '-')
	return refused && q.Oldest.Before(q.LastAttempt) && q.LastSuccess.Before(q.Oldest)
}

func (q *QueueSummary) fields(l *line) {
	l.text("queue", &q.Queue, always)
	l.text("account", (*string)(&q.Account), false)
	l.number("messages", &q.Messages, always)
	l.number("bytes", &q.Bytes, always)
	l.numbers("ages", &q.Ages)
	l.time("oldest", &q.Oldest)
	l.number("quota_bytes", &q.QuotaBytes, false)
	l.number("used_bytes", &q.UsedBytes, false)
	l.tenths("quota_percent", &q.QuotaPercent)
	l.time("next_attempt", &q.NextAttempt)
	l.text("next_cause", &q.NextCause, false)
	l.text("active", &q.Active, false)
	l.yes("failing", &q.Failing)
	l.count("failures", &q.Failures, false)
	l.time("last_attempt", &q.LastAttempt)
	l.text("last_cause", &q.LastCause, false)
	l.text("last_outcome", &q.LastOutcome, false)
	l.text("last_words", &q.LastWords, false)
	l.text("last_remote", &q.LastRemote, false)
	l.text("last_banner", &q.LastBanner, false)
	l.time("last_success", &q.LastSuccess)
	l.time("last_login", &q.LastLogin)
	l.time("last_login_trigger", &q.LastTrigger)
	l.number("debounced", &q.Debounced, false)
	l.hold("hold", &q.Hold)
	l.text("suspended", &q.Suspended, false)
	l.number("held_messages", &q.HeldMessages, false)
	l.text("refuses", &q.Refuses, false)
	l.text("refuses_words", &q.RefusesWords, false)
	l.time("refuses_since", &q.RefusesSince)
}

// Filter chooses messages. Fields that are given must all match; empty: all.
type Filter struct {
	Account   mail.Login `json:"account,omitempty" query:"account" doc:"queue and mailbox of the account"`
	Queue     string     `json:"queue,omitempty" query:"queue" doc:"account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN"`
	Domain    string     `json:"domain,omitempty" query:"domain" doc:"a recipient's domain"`
	Sender    string     `json:"sender,omitempty" query:"sender" doc:"whole address, @domain, or a part of it between asterisks; <> for the null sender"`
	Recipient string     `json:"recipient,omitempty" query:"recipient" doc:"as sender"`
	Whom      string     `json:"whom,omitempty" query:"whom" doc:"mail of senders that an entry of the lists about this is about: an address, whatever tags its mail has, or a domain with its subdomains; or mail that a client or network has brought: 192.0.2.1, 192.0.2.0/24"`
	MinAge    string     `json:"min_age,omitempty" query:"min_age" doc:"at least so old: 90s, 20m, 4h, 3d" example:"4h"`
	MaxAge    string     `json:"max_age,omitempty" query:"max_age"`
	MinSize   int64      `json:"min_size,omitempty" query:"min_size" doc:"bytes"`
	MaxSize   int64      `json:"max_size,omitempty" query:"max_size" doc:"bytes; 0: any"`
	State     string     `json:"state,omitempty" query:"state" doc:"active, deferred, hold, mailbox, quarantine, trash, returned (the part of the trash that bounced) or deleted (by the customer); empty: all but quarantine, trash and deleted"`
	Rule      uint64     `json:"rule,omitempty" query:"rule" doc:"mail that the rule of this number holds or suspends"`
}

// Quarantined is a message that the filter keeps from an account.
type Quarantined struct {
	QueueID    string     `json:"queue_id"`
	Account    mail.Login `json:"account"`
	Sender     string     `json:"sender" doc:"MAILER-DAEMON for the null sender"`
	Recipients []string   `json:"recipients"`
	Size       int64      `json:"size" doc:"bytes"`
	Arrived    time.Time  `json:"arrived"`
	Expires    time.Time  `json:"expires,omitzero" doc:"when it is deleted without a word to anybody"`
	Verdict    string     `json:"verdict" doc:"what the filter found: quarantine, or reject where others wanted the message"`
	Score      float64    `json:"score" doc:"how much speaks against it"`
	Reason     string     `json:"reason,omitempty"`
	Cause      string     `json:"cause,omitempty" doc:"the reason in a word, as in the history"`
	Settings   []string   `json:"settings,omitempty" doc:"keys of the filter's settings about files for which it is kept"`
	Apart      string     `json:"apart,omitempty" doc:"why it is kept, if it is no plain spam: virus, unscanned, rule or file"`
	Barred     string     `json:"barred,omitempty" doc:"why the caller may not release it himself, and what to do; empty: he may"`

	From    string `json:"from,omitempty" doc:"where words are asked for, or of one message alone: its author, as people read it"`
	Subject string `json:"subject,omitempty"`
	Words   string `json:"words,omitempty" doc:"the first words of its text"`
}

// HeaderFields are those of a message that say whether it has come through this system.
type HeaderFields struct {
	Summary   []string `json:"summary" maxItems:"20" doc:"the values of all X-Bsmtpd-Filter fields"`
	MessageID string   `json:"message_id,omitempty" doc:"the values of these fields as they stand in the message, unfolded"`
	Date      string   `json:"date,omitempty"`
	From      string   `json:"from,omitempty"`
	Received  []string `json:"received,omitempty" maxItems:"50" doc:"the values of all Received fields, the highest first: by them the message is looked for in the history"`
}

// HeaderCheck is what they say.
type HeaderCheck struct {
	Result string `json:"result" enum:"genuine,altered,absent,expired"`
	Means  string `json:"means" doc:"in words for people"`
	Advice string `json:"advice" doc:"what to do"`

	Verdict string    `json:"verdict,omitempty" doc:"of a genuine one: what the filter found"`
	Score   float64   `json:"score,omitempty"`
	Node    string    `json:"node,omitempty" doc:"where the message came in"`
	Time    time.Time `json:"time,omitzero"`

	Message *HistoryRow `json:"message,omitempty" doc:"what the history has of it, if its Received fields fit a message there"`
	Sender  mail.Login  `json:"sender,omitempty" doc:"the customer who has sent that, to the world or to the one whose message it is"`
}

// Action asks to do something to messages, named by their IDs or by a filter.
type Action struct {
	Action string   `json:"action" enum:"hold,release,retry,bounce,remove,requeue,purge"`
	IDs    []string `json:"ids,omitempty" maxItems:"10000" doc:"queue IDs; in every queue where they stand"`
	Filter *Filter  `json:"filter,omitempty" doc:"instead of ids. Mail stored in a mailbox is included only if the filter names the mailbox, the state mailbox, or an account that is inactive or has no domains"`
	All    bool     `json:"all,omitempty" doc:"must be true where the filter is empty"`
	DryRun bool     `json:"dry_run,omitempty" doc:"count, do nothing"`
	Reason string   `json:"reason,omitempty" maxLength:"500" doc:"for the audit"`

	Deleted bool `json:"deleted,omitempty" doc:"requeue and purge: only mail that customers have deleted; requeue restores it into the mailbox. Without this, requeue skips such mail and purge includes it. Not for customers"`

	FormerAccount bool `json:"former_account,omitempty" doc:"requeue: also restore the mail of a removed account into the account that has its login now. Use it only if both are the same customer. Not for customers"`

	// With a filter, for who has looked first at what he is about to do:
	At      time.Time `json:"at,omitzero" doc:"as the filter matched then: ages count up to there, and what came later is left alone"`
	Queues  []string  `json:"queues,omitempty" maxItems:"10000" doc:"in these queues alone"`
	Without []string  `json:"without,omitempty" maxItems:"1000" doc:"but not these IDs"`
	Undo    *Deed     `json:"undo,omitempty" doc:"only what this was done to"`

	Learn bool `json:"learn,omitempty" doc:"in quarantine: the filter learns for the account that what is released was wanted, and what is removed was not"`
}

// Deed is a hold or a removal that is to be undone.
type Deed struct {
	By    string    `json:"by"`
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
}

// Selection is what an action would be about.
type Selection struct {
	At       time.Time `json:"at" doc:"give it with the action: then it is about these messages and no others"`
	Messages int64     `json:"messages"`
	Bytes    int64     `json:"bytes"`
	Queues   []Chosen  `json:"queues" doc:"at most 100, those with the most messages first"`
	All      int64     `json:"all" doc:"how many queues there are"`
	Pushing  int64     `json:"pushing" doc:"of them, those with a session at work: what it is sending may arrive"`
	Subjects []Subject `json:"subjects" doc:"those of some messages, the most frequent first"`
	Looked   int64     `json:"looked" doc:"of how many messages the subjects were read"`
	Kept     int64     `json:"kept" doc:"for how many seconds mail that is removed now can be brought back"`

	MailboxCounts
}

// MailboxCounts says how an action affects the mail that customers store in mailboxes.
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

// Chosen is what a selection has in one queue.
type Chosen struct {
	Queue    string     `json:"queue"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Stay     int64      `json:"stay" doc:"messages of the queue that are not among them"`
	Bytes    int64      `json:"bytes"`
	First    time.Time  `json:"first" doc:"arrival of the oldest"`
	Last     time.Time  `json:"last"`
}

// Subject is one that some messages have.
type Subject struct {
	Text     string `json:"text"`
	Messages int64  `json:"messages"`
	ID       string `json:"id" doc:"of one of them"`
	Sender   string `json:"sender"`
}

// QueueHold holds a whole queue, mail still to come included.
type QueueHold struct {
	Reason string    `json:"reason,omitempty" maxLength:"500"`
	Until  time.Time `json:"until,omitzero"`
}

// QueueRetry asks for attempts to whole queues: those named, or all.
type QueueRetry struct {
	Queues []string `json:"queues,omitempty" maxItems:"10000"`
	All    bool     `json:"all,omitempty"`
}

// Triggered says what a retry of one queue led to.
type Triggered struct {
	Messages int64  `json:"messages" doc:"waiting in the queue"`
	State    string `json:"state" doc:"due, busy (a session is at work already), empty or held"`
	Node     string `json:"node,omitempty" doc:"busy: where that session is; what it leaves is tried at once"`
}

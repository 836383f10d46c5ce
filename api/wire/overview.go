package wire

import (
	"time"

	"bsmtpd/mail"
)

// Overview summarizes the system for operators: health checks, queued mail, traffic and nodes.
type Overview struct {
	At      time.Time       `json:"at" doc:"when the data was collected; at most ten seconds ago while it is being polled, unless counting takes over two seconds"`
	Checks  []Finding       `json:"checks" doc:"health checks, most severe first"`
	Waiting Waiting         `json:"waiting" doc:"mail in queues; mail in mailboxes and in quarantine is not included"`
	Boxed   int64           `json:"in_mailboxes" doc:"messages stored in mailboxes; they are not counted as waiting"`
	Kept    int64           `json:"kept" doc:"messages in quarantine"`
	Reasons []Reason        `json:"reasons" doc:"reasons why mail is queued, by descending message count"`
	Flow    Flow            `json:"flow"`
	Leader  string          `json:"leader,omitempty" doc:"current leader; empty if none is known, in which case no mail is accepted"`
	Members []ClusterMember `json:"members" doc:"sorted by name"`

	AgesPending bool `json:"ages_pending,omitempty" doc:"waiting has no ages and no oldest message yet; only with quick=true"`

	UnmatchedLogins []UnmatchedLogin `json:"unmatched_logins,omitempty" doc:"the latest user names in login events that match no account, on any node; newest first"`

	Recovery *Recovery `json:"recovery,omitempty" doc:"what could be restored if all nodes were lost; absent on a test copy"`

	Rollback *RollbackWindow `json:"rollback_window,omitempty" doc:"present while the upgrade can be rolled back"`
}

// Finding is the result of one health check in an Overview.
type Finding struct {
	Check
	Topic Topic  `json:"topic,omitempty" doc:"the kind of problem, such as tls or backup; absent if the check passed"`
	Why   string `json:"why,omitempty" doc:"impact of the finding"`
	About string `json:"about,omitempty" doc:"the affected object: account/LOGIN, member/NODE, address/IP, reason/NAME, suspensions or removed"`
}

// Waiting holds totals and the age distribution of queued mail.
type Waiting struct {
	Messages    int64     `json:"messages"`
	Bytes       int64     `json:"bytes"`
	Queues      int64     `json:"queues"`
	Ages        Buckets   `json:"ages" doc:"message counts by age: up to 5, 10, 20, 40, 80, 160, 320, 640 and 1280 minutes, and older"`
	Oldest      time.Time `json:"oldest,omitzero" doc:"arrival time of the oldest message awaiting delivery"`
	OldestQueue string    `json:"oldest_queue,omitempty"`
	OldestFails *Failing  `json:"oldest_fails,omitempty" doc:"failed delivery attempts for that message; absent if delivery is not failing"`

	RoundAges RoundBuckets `json:"round_ages,omitzero" doc:"see QueueSummary"`
}

// Failing describes the consecutive failed delivery attempts of a queue.
type Failing struct {
	Times  int       `json:"times" doc:"consecutive failures"`
	Since  time.Time `json:"since,omitzero" doc:"when the failures began"`
	Words  string    `json:"words,omitempty" doc:"the last response or error"`
	Trying bool      `json:"trying,omitempty" doc:"a retry is in progress"`
}

// Reasons why mail is queued, used in Reason.Name and QueueAge.Why.
const (
	WaitsHeld     = "held"    // the mail is on hold or delivery is suspended
	WaitsRefused  = "refused" // the server refuses all mail
	WaitsOffline  = "offline"
	WaitsTimeout  = "timeout"
	WaitsClosed   = "closed" // connection refused
	WaitsDeferred = "later"  // 4xx reply
	WaitsDenied   = "denied" // 5xx reply
	WaitsFailing  = "failing"
	WaitsStorage  = "storage" // the mail cannot be read from the object store
	WaitsPushing  = "pushing"
	WaitsMailbox  = "mailbox" // stored until the customer fetches it
	WaitsDue      = "turn"    // a delivery attempt is due
)

// Reason counts the queues and messages that are waiting for one reason.
type Reason struct {
	Name     string `json:"name" enum:"held,refused,offline,timeout,closed,later,denied,failing,pushing,mailbox,turn" doc:"held: on hold or suspended; refused: the server refuses all mail; closed: connection refused; later: 4xx reply; denied: 5xx reply; pushing: delivery in progress; mailbox: waiting to be fetched; turn: an attempt is due"`
	Queues   int64  `json:"queues"`
	Messages int64  `json:"messages"`
}

// Flow is the number of incoming and outgoing messages per minute, up to the present.
type Flow struct {
	From    time.Time `json:"from,omitzero" doc:"first minute of the series; less than a day ago if the node has no earlier data"`
	In      []int64   `json:"in" doc:"messages added per minute, counted once per queue or mailbox"`
	Out     []int64   `json:"out" doc:"deliveries to destination servers per minute"`
	Kept    int64     `json:"kept" doc:"total messages quarantined in the period"`
	Refused int64     `json:"refused" doc:"total attempts rejected in the period"`
}

// FlowSeries is the number of messages in each minute or hour of a period. The last interval is the current one.
type FlowSeries struct {
	From        time.Time `json:"from,omitzero" doc:"start of the data; later than requested, and possibly within the first interval, if the node has no earlier data"`
	StepMinutes int       `json:"step_minutes" doc:"length of an interval: 1 for periods up to 24 hours, otherwise 60"`
	In          []int64   `json:"in" doc:"messages added, counted once per queue or mailbox"`
	Out         []int64   `json:"out" doc:"deliveries to destination servers"`
	Rejected    int64     `json:"rejected" doc:"total attempts rejected in the period"`
}

// QueuesView holds the parameters of GET /waiting, which group, filter and sort the queue statistics.
type QueuesView struct {
	By    string `query:"by" enum:"queue,sender,client" default:"queue" doc:"group by queue, sender domain or client IP address"`
	Name  string `query:"name" doc:"filter by part of the name"`
	Why   string `query:"why" doc:"filter by reason; see Reason. Mailboxes are listed only with the reason mailbox, or with a name that begins with mailbox/"`
	Older string `query:"older" doc:"minimum age of the oldest message, such as 20m, 4h or 7d"`
	Words string `query:"words" doc:"filter by part of the server's response"`
	Sort  string `query:"sort" enum:"messages,oldest,size,quota,name" default:"messages"`
	After string `query:"after" doc:"cursor: the value of next in the previous response"`
	Limit int    `query:"limit" minimum:"1" maximum:"1000" default:"50"`
}

// QueuesPage is a page of queue statistics.
type QueuesPage struct {
	At    time.Time  `json:"at" doc:"when the data was collected"`
	Total Waiting    `json:"total" doc:"totals for all matches"`
	Rows  []QueueAge `json:"rows"`
	Left  int64      `json:"left" doc:"number of remaining results"`
	Next  string     `json:"next,omitempty" doc:"cursor for the next page"`
}

// QueuesPreview is the start of a sorted list of queues. Its totals exclude mailboxes and quarantines.
type QueuesPreview struct {
	Queues   int64          `json:"queues" doc:"non-empty queues, without mailboxes and quarantines"`
	Messages int64          `json:"messages" doc:"messages in those queues"`
	Bytes    int64          `json:"bytes"`
	Rows     []QueueSummary `json:"rows" doc:"empty if the remaining queues hold so little mail that GET /queues is about as fast"`
}

// QueueAge holds the totals and age distribution of the mail in one queue, from one sender domain or from one
// client.
type QueueAge struct {
	Name     string     `json:"name" doc:"queue name, sender domain (MAILER-DAEMON for notifications) or client IP address (- for mail without a client)"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Bytes    int64      `json:"bytes"`
	Ages     Buckets    `json:"ages"`
	Oldest   time.Time  `json:"oldest,omitzero"`
	Quota    float64    `json:"quota,omitempty" doc:"percentage of the quota in use"`
	Why      string     `json:"why,omitempty" doc:"see Reason"`
	Since    time.Time  `json:"since,omitzero"`
	Failures int        `json:"failures,omitempty"`
	Words    string     `json:"words,omitempty" doc:"the server's response, or the reason for a hold"`
	Trying   bool       `json:"trying,omitempty" doc:"delivery is failing and a retry is in progress"`

	RoundAges RoundBuckets `json:"round_ages,omitzero" doc:"see QueueSummary"`
}

// NoClient is the QueueAge.Name for mail that came from no SMTP client, such as notifications.
const NoClient = "-"

// Add adds the counts of r to w.
func (w *Waiting) Add(r *QueueAge) {
	w.Queues++
	w.Messages += r.Messages
	w.Bytes += r.Bytes
	w.RoundAges.Add(r.RoundAges)
	for i, n := range r.Ages {
		w.Ages[i] += n
	}
}

package wire

import (
	"time"

	"bsmtpd/mail"
)

// Overview is how all is, in one answer: what an operator wants to know first.
type Overview struct {
	At      time.Time       `json:"at" doc:"when this was counted: at most ten seconds ago while somebody looks"`
	Checks  []Finding       `json:"checks" doc:"the worst first"`
	Waiting Waiting         `json:"waiting" doc:"mail in queues; mail in mailboxes and in quarantine is not included"`
	Boxed   int64           `json:"in_mailboxes" doc:"messages stored in mailboxes; they are not counted as waiting"`
	Kept    int64           `json:"kept" doc:"messages in quarantine"`
	Reasons []Reason        `json:"reasons" doc:"why mail waits, the most messages first"`
	Flow    Flow            `json:"flow"`
	Leader  string          `json:"leader,omitempty" doc:"empty: none is known, so no mail is taken"`
	Members []ClusterMember `json:"members" doc:"by name"`
}

// Finding is what a check found.
type Finding struct {
	Check
	Why   string `json:"why,omitempty" doc:"what follows from it"`
	About string `json:"about,omitempty" doc:"what to look at: account/LOGIN, member/NODE, address/IP, reason/NAME, suspensions or removed"`
}

// Waiting is how much mail waits somewhere.
type Waiting struct {
	Messages    int64     `json:"messages"`
	Bytes       int64     `json:"bytes"`
	Queues      int64     `json:"queues"`
	Ages        Buckets   `json:"ages" doc:"messages up to 5, 10, 20, 40, 80, 160, 320, 640, 1280 minutes old, and older"`
	Oldest      time.Time `json:"oldest,omitzero" doc:"arrival of the oldest that is to be pushed"`
	OldestQueue string    `json:"oldest_queue,omitempty"`
	OldestFails *Failing  `json:"oldest_fails,omitempty" doc:"what became of the attempts to push it; without: they do not fail"`
}

// Failing is how the attempts at a queue fail.
type Failing struct {
	Times  int       `json:"times" doc:"in a row"`
	Since  time.Time `json:"since,omitzero" doc:"from then on"`
	Words  string    `json:"words,omitempty" doc:"what was last said"`
	Trying bool      `json:"trying,omitempty" doc:"it is tried again now"`
}

// Why mail waits.
const (
	WaitsHeld    = "held"    // we hold it, or have suspended delivery
	WaitsRefused = "refused" // the server takes no mail at all
	WaitsOffline = "offline"
	WaitsTimeout = "timeout"
	WaitsClosed  = "closed" // connection refused
	WaitsLater   = "later"  // 4xx
	WaitsDenied  = "denied" // 5xx
	WaitsFailing = "failing"
	WaitsPushing = "pushing"
	WaitsMailbox = "mailbox" // until he collects it
	WaitsTurn    = "turn"    // an attempt is due
)

// Reason is why mail waits, and how much of it.
type Reason struct {
	Name     string `json:"name" enum:"held,refused,offline,timeout,closed,later,denied,failing,pushing,mailbox,turn"`
	Queues   int64  `json:"queues"`
	Messages int64  `json:"messages"`
}

// Flow is how much mail came and went, minute by minute up to now.
type Flow struct {
	From    time.Time `json:"from,omitzero" doc:"the first of the minutes; later than a day ago: the node did not count before"`
	In      []int64   `json:"in" doc:"into queues and mailboxes; a message counts once for each"`
	Out     []int64   `json:"out" doc:"handed to the servers that it is for"`
	Kept    int64     `json:"kept" doc:"into quarantines, all minutes together"`
	Refused int64     `json:"refused" doc:"attempts that were refused, all minutes together"`
}

// QueuesView chooses and sorts what GET /waiting tells.
type QueuesView struct {
	By    string `query:"by" enum:"queue,sender,client" default:"queue" doc:"a row for each queue, for each domain that mail is from, or for each client that has brought it"`
	Name  string `query:"name" doc:"a part of the name"`
	Why   string `query:"why" doc:"queues that wait for this reason alone; see Reason. Mailboxes are listed only with the reason mailbox, or with a name that begins with mailbox/"`
	Older string `query:"older" doc:"whose oldest message waits at least so long: 20m, 4h, 7d"`
	Words string `query:"words" doc:"a part of what their servers say"`
	Sort  string `query:"sort" enum:"messages,oldest,size,quota,name" default:"messages"`
	After string `query:"after" doc:"cursor: next of the page before"`
	Limit int    `query:"limit" minimum:"1" maximum:"1000" default:"50"`
}

// QueuesPage is a stretch of what waits.
type QueuesPage struct {
	At    time.Time  `json:"at" doc:"when it was counted"`
	Total Waiting    `json:"total" doc:"all that match"`
	Rows  []QueueAge `json:"rows"`
	Left  int64      `json:"left" doc:"rows behind these"`
	Next  string     `json:"next,omitempty" doc:"cursor for them"`
}

// QueueAge is a queue, or the mail of a sender's domain or of a client, with its messages by age.
type QueueAge struct {
	Name     string     `json:"name" doc:"of the queue, or the domain, MAILER-DAEMON for notifications; or the client's address, - for mail that came from none"`
	Account  mail.Login `json:"account,omitempty"`
	Messages int64      `json:"messages"`
	Bytes    int64      `json:"bytes"`
	Ages     Buckets    `json:"ages"`
	Oldest   time.Time  `json:"oldest,omitzero"`
	Quota    float64    `json:"quota,omitempty" doc:"percent of it that is used"`
	Why      string     `json:"why,omitempty" doc:"see Reason"`
	Since    time.Time  `json:"since,omitzero"`
	Failures int        `json:"failures,omitempty"`
	Words    string     `json:"words,omitempty" doc:"of its server, or the reason of a hold"`
	Trying   bool       `json:"trying,omitempty" doc:"its attempts fail, and it is tried again now"`
}

// NoClient stands for mail that no client has brought, such as notifications.
const NoClient = "-"

// Add counts a row.
func (w *Waiting) Add(r *QueueAge) {
	w.Queues++
	w.Messages += r.Messages
	w.Bytes += r.Bytes
	for i, n := range r.Ages {
		w.Ages[i] += n
	}
}

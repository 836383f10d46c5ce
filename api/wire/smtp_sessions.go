package wire

import (
	"net/url"
	"strconv"
	"time"

	"bsmtpd/mail"
)

// TraceQuery selects which SMTP sessions to trace, and for how long. A session must match each of Client, Account
// and Address that is set.
type TraceQuery struct {
	Client   string `query:"client" doc:"IP address or network of the remote client or destination server"`
	Account  string `query:"account" doc:"login of a customer who sends mail, authenticates or receives mail"`
	Address  string `query:"address" doc:"a sender or recipient address or domain"`
	For      string `query:"for" doc:"trace duration, up to 24h; defaults to 1h"`
	Sessions int    `query:"sessions" minimum:"0" doc:"stop after this many sessions have ended; 0 for no limit"`
}

// Values encodes q as URL query parameters.
func (q TraceQuery) Values() url.Values {
	v := url.Values{"sessions": {strconv.Itoa(q.Sessions)}}
	for name, value := range map[string]string{"client": q.Client, "account": q.Account, "address": q.Address, "for": q.For} {
		if value != "" {
			v.Set(name, value)
		}
	}
	return v
}

// Values of TraceLine.Kind.
const (
	TraceOpen    = "open"    // tracing of a session starts
	TraceClient  = "client"  // a line from the SMTP client, which is this server in an outgoing session
	TraceServer  = "server"  // a line from the SMTP server
	TraceNote    = "note"    // another event in the session
	TraceClose   = "close"   // the session has ended
	TraceNode    = "node"    // tracing of a node has started or is unavailable
	TraceDropped = "dropped" // lines were dropped because the reader was too slow
	TraceEnd     = "end"     // the last line of the trace
)

// TraceLine is one line of an SMTP trace.
type TraceLine struct {
	At      time.Time `json:"at" doc:"time according to the node's clock"`
	Node    string    `json:"node"`
	Session uint64    `json:"session,omitempty" doc:"session number on that node"`
	Kind    string    `json:"kind" enum:"open,client,server,note,close,node,dropped,end"`
	Text    string    `json:"text" doc:"printable characters only; never includes credentials or message content"`
	Dropped int64     `json:"dropped,omitempty" doc:"number of dropped lines"`
}

// Mark returns the prefix with which the line is displayed, such as "C:" or "S:".
func (l TraceLine) Mark() string {
	switch l.Kind {
	case TraceClient:
		return "C:"
	case TraceServer:
		return "S:"
	case TraceNote:
		return "--"
	}
	return "=="
}

// Live lists the open SMTP sessions and traffic counters of all nodes.
type Live struct {
	Node  string     `json:"node" doc:"the responding node"`
	Nodes []LiveNode `json:"nodes" doc:"sorted by name"`
}

// LiveNode holds the open SMTP sessions and traffic counters of one node.
type LiveNode struct {
	Node     string        `json:"node"`
	Unseen   string        `json:"unseen,omitempty" doc:"why the node has no data: it is unreachable or runs an older version"`
	At       time.Time     `json:"at,omitzero"`
	Started  time.Time     `json:"started,omitzero" doc:"when the counters started"`
	Counts   LiveCounts    `json:"counts"`
	In       int           `json:"in" doc:"incoming SMTP sessions"`
	Out      int           `json:"out" doc:"outgoing SMTP sessions"`
	Sessions []LiveSession `json:"sessions,omitempty" doc:"up to 200 sessions, oldest first"`
}

// LiveCounts holds a node's traffic counters, which only increase until the node restarts.
type LiveCounts struct {
	In       int64 `json:"in" doc:"messages accepted"`
	Out      int64 `json:"out" doc:"recipients delivered"`
	Refused  int64 `json:"refused" doc:"senders, recipients and messages rejected or deferred by this node"`
	Deferred int64 `json:"deferred" doc:"recipients deferred by remote servers"`
}

// LiveSession is an open SMTP session.
type LiveSession struct {
	Node     string     `json:"node"`
	Session  uint64     `json:"session"`
	Out      bool       `json:"out,omitempty" doc:"this is an outgoing session"`
	Via      string     `json:"via" doc:"the listener (smtpd, relay, relay.odmr), or the queue being delivered"`
	Peer     string     `json:"peer,omitempty" doc:"remote address"`
	Account  mail.Login `json:"account,omitempty" doc:"the account most recently involved in the session"`
	Since    time.Time  `json:"since"`
	Doing    string     `json:"doing" doc:"current activity or last command"`
	Messages int        `json:"messages" doc:"messages accepted, or deliveries started, so far"`

	Transfer MessageTransfer `json:"transfer,omitzero" doc:"the large message that an outgoing session is sending"`
}

// MessageTransfer is the progress of sending one message.
type MessageTransfer struct {
	QueueID string `json:"queue_id"`
	Server  string `json:"server" doc:"IP address of the receiving server"`
	Size    int64  `json:"size" doc:"in bytes"`
	Sent    int64  `json:"sent" doc:"bytes written to the connection, some of which may not have arrived yet"`
}

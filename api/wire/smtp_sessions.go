package wire

import (
	"net/url"
	"strconv"
	"time"

	"bsmtpd/mail"
)

// TraceQuery says which SMTP sessions are shown, and for how long. Each of client, account and address that is given must hold.
type TraceQuery struct {
	Client   string `query:"client" doc:"IP address or network of the remote client or destination server"`
	Account  string `query:"account" doc:"login of a customer who sends mail, authenticates or receives mail"`
	Address  string `query:"address" doc:"a sender or recipient address or domain"`
	For      string `query:"for" doc:"trace duration, up to 24h; defaults to 1h"`
	Sessions int    `query:"sessions" minimum:"0" doc:"stop after this many sessions have ended; 0 for no limit"`
}

// Values are the same as a URL has it.
func (q TraceQuery) Values() url.Values {
	v := url.Values{"sessions": {strconv.Itoa(q.Sessions)}}
	for name, value := range map[string]string{"client": q.Client, "account": q.Account, "address": q.Address, "for": q.For} {
		if value != "" {
			v.Set(name, value)
		}
	}
	return v
}

// The kinds of a TraceLine.
const (
	TraceOpen    = "open"    // a session is shown from here on
	TraceClient  = "client"  // what the SMTP client said: the other side at the edge, this server in a push
	TraceServer  = "server"  // what the SMTP server said
	TraceNote    = "note"    // what else happened in it
	TraceClose   = "close"   // it is over
	TraceNode    = "node"    // a node's sessions are seen from here on, or are not
	TraceDropped = "dropped" // the reader was too slow for some lines
	TraceEnd     = "end"     // the last line
)

// TraceLine is one line of a trace.
type TraceLine struct {
	At      time.Time `json:"at" doc:"time according to the node's clock"`
	Node    string    `json:"node"`
	Session uint64    `json:"session,omitempty" doc:"session number on that node"`
	Kind    string    `json:"kind" enum:"open,client,server,note,close,node,dropped,end"`
	Text    string    `json:"text" doc:"printable characters only; never includes credentials or message content"`
	Dropped int64     `json:"dropped,omitempty" doc:"number of dropped lines"`
}

// Mark stands before the text where people read it.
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

// Live is what the nodes do at this moment.
type Live struct {
	Node  string     `json:"node" doc:"the responding node"`
	Nodes []LiveNode `json:"nodes" doc:"sorted by name"`
}

// LiveNode is what one of them does.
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

// LiveCounts only grow while a node runs.
type LiveCounts struct {
	In       int64 `json:"in" doc:"messages accepted"`
	Out      int64 `json:"out" doc:"recipients delivered"`
	Refused  int64 `json:"refused" doc:"senders, recipients and messages rejected or deferred by this node"`
	Deferred int64 `json:"deferred" doc:"recipients deferred by remote servers"`
}

// LiveSession is an SMTP session that is open.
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
}

package wire

import (
	"strings"
	"time"

	"bsmtpd/mail"
)

// Access is what is open and closed for an account.
type Access struct {
	Account    mail.Login        `json:"account"`
	Home       bool              `json:"home,omitempty" doc:"the line is for somebody who works at home, and gets no exception"`
	Exceptions []AccessException `json:"exceptions"`
	Cases      []AccessCase      `json:"cases" doc:"the newest first"`
	Servers    []AccessServer    `json:"servers,omitempty" doc:"the addresses that are the account's; not in the list of all accounts"`
	Sessions   []AccessSession   `json:"sessions,omitempty" doc:"those that are online and have an ID"`
}

// AccessException is a request to open port 25 of an address, and what became of it.
type AccessException struct {
	Address   string    `json:"address"`
	Ground    string    `json:"ground" enum:"partner,colocation,third-party"`
	Why       string    `json:"why"`
	State     string    `json:"state" enum:"asked,granted,refused,withdrawn"`
	Open      bool      `json:"open" doc:"it is granted, no case blocks it, and the address is still the account's"`
	Asked     time.Time `json:"asked"`
	AskedBy   string    `json:"asked_by"`
	Due       time.Time `json:"due,omitzero" doc:"of the decision, while there is none"`
	Late      bool      `json:"late,omitempty"`
	Decided   time.Time `json:"decided,omitzero"`
	DecidedBy string    `json:"decided_by,omitempty"`
	Reason    string    `json:"reason,omitempty"`
}

// AccessCase is an open relay that was found, or abuse that somebody has complained of.
type AccessCase struct {
	Number   int          `json:"number" doc:"within the account"`
	Address  string       `json:"address,omitempty" doc:"empty: it is about the whole account"`
	Opened   time.Time    `json:"opened"`
	Abused   bool         `json:"abused,omitempty" doc:"there is a complaint: only an operator ends it"`
	Relays   bool         `json:"relays,omitempty" doc:"the server was found open, and not closed since"`
	Blocks   []string     `json:"blocks,omitempty" doc:"port (25, in the export), filter (on dial-up sessions), relay (mail to the world)"`
	Turn     string       `json:"turn,omitempty" enum:"customer,provider" doc:"who has to do something next"`
	Due      time.Time    `json:"due,omitzero"`
	Late     bool         `json:"late,omitempty"`
	Closed   time.Time    `json:"closed,omitzero"`
	ClosedBy string       `json:"closed_by,omitempty" doc:"access: a test has"`
	Reason   string       `json:"reason,omitempty"`
	Notes    []AccessNote `json:"notes,omitempty" doc:"only where one case is asked for"`
}

// AccessNote is something that a case holds.
type AccessNote struct {
	Kind     string       `json:"kind" enum:"complaint,finding,answer,remark"`
	At       time.Time    `json:"at"`
	By       string       `json:"by"`
	Text     string       `json:"text,omitempty" doc:"that of a complaint is the text of mail, and needs scope admin"`
	Dialogue []AccessLine `json:"dialogue,omitempty"`
	Lists    []string     `json:"lists,omitempty" doc:"block lists that had the address"`
}

// AccessLine is one of the dialogue of a test.
type AccessLine struct {
	Text  string `json:"text"`
	Ours  bool   `json:"ours,omitempty"`
	Wrong bool   `json:"wrong,omitempty" doc:"here the server should have refused"`
}

// AccessServer is an address of an account.
type AccessServer struct {
	Address    string      `json:"address"`
	Open       bool        `json:"open" doc:"its port 25 is"`
	Untestable string      `json:"untestable,omitempty" doc:"why it is not tested"`
	Test       *AccessTest `json:"test,omitempty" doc:"the latest"`
}

// AccessTest is a test of whether a server relays for strangers.
type AccessTest struct {
	State    string       `json:"state" enum:"wanted,running,waiting,open,closed,unknown" doc:"waiting: the server has taken a message, which has an hour to arrive"`
	Since    time.Time    `json:"since"`
	Cause    string       `json:"cause" enum:"request,complaint,routine"`
	Doubt    string       `json:"doubt,omitempty" enum:"unreached,unclear,takes,not-his,broken" doc:"why it is unknown"`
	Lists    []string     `json:"lists,omitempty" doc:"block lists that had the address"`
	Dialogue []AccessLine `json:"dialogue,omitempty"`
}

// UnderWay reports a test that has no result yet.
func (t *AccessTest) UnderWay() bool {
	return t.State == "wanted" || t.State == "running" || t.State == "waiting"
}

// AccessDoubts are the doubts of a test in words.
var AccessDoubts = map[string]string{
	"unreached": "no server has answered",
	"unclear":   "the server has neither taken the message nor refused its recipient; it may have refused the tester, or want TLS",
	"takes":     "the server takes mail for a stranger, or what it has relayed before, though nothing has arrived",
	"not-his":   "the address is not the account's any more",
	"broken":    "the test broke off",
}

// AccessSession is a session of a line.
type AccessSession struct {
	NAS      string `json:"nas"`
	ID       string `json:"id"`
	Filtered bool   `json:"filtered,omitempty" doc:"its access server has said that it has the filter"`
	Failed   string `json:"failed,omitempty" doc:"why its filter was not changed"`
}

// PutAccessRequest asks for an exception.
type PutAccessRequest struct {
	Address string `json:"address"`
	Ground  string `json:"ground" doc:"partner, colocation or third-party"`
	Why     string `json:"why"`
}

// PutAccessDecision decides about one.
type PutAccessDecision struct {
	Address  string `json:"address"`
	Decision string `json:"decision" enum:"grant,refuse,withdraw"`
	Reason   string `json:"reason" doc:"the customer reads it"`
}

// PutAccessLine says what a line is for.
type PutAccessLine struct {
	Home bool `json:"home"`
}

// PutAccessTest asks for a test.
type PutAccessTest struct {
	Address      string `json:"address"`
	QueueEmptied bool   `json:"queue_emptied,omitempty" doc:"the spam was taken out of the server's own queue; without this no block is lifted"`
}

// PutAccessComplaint blocks for abuse.
type PutAccessComplaint struct {
	Address string `json:"address,omitempty" doc:"empty: the whole account"`
	Text    string `json:"text" doc:"with all headers; the customer reads it"`
}

// ComplaintCut ends the text of a complaint that was too long.
const ComplaintCut = "\n(the rest is left out)\n"

// Cut reports that the last note of a case is such a one.
func (c *AccessCase) Cut() bool {
	return len(c.Notes) > 0 && strings.HasSuffix(c.Notes[len(c.Notes)-1].Text, ComplaintCut)
}

// PutAccessNote adds words to a case.
type PutAccessNote struct {
	Text     string `json:"text"`
	Customer bool   `json:"customer,omitempty" doc:"they are the customer's answer, which came by mail or telephone; those of a caller who has an account always are"`
}

// CloseAccessCase ends an investigation.
type CloseAccessCase struct {
	Reason string `json:"reason" doc:"the customer reads it"`
	Anyway bool   `json:"anyway,omitempty" doc:"though the server was found open, and not closed since"`
}

// Disconnect has a session ended.
type Disconnect struct {
	Session string `json:"session,omitempty" doc:"its ID; empty: the only one"`
	NAS     string `json:"nas,omitempty" doc:"its access server, where two have that ID"`
	Reason  string `json:"reason"`
}

// Disconnected tells that it is.
type Disconnected struct {
	NAS     string `json:"nas"`
	Session string `json:"session"`
	Was     bool   `json:"was" doc:"false: the access server says that it has no such session, and nothing is changed"`
}

// AccessSummary is how the export stands.
type AccessSummary struct {
	Open    int    `json:"open" doc:"addresses"`
	Blocked int    `json:"blocked" doc:"addresses that would be open but for a case"`
	Doubt   string `json:"doubt,omitempty" doc:"why the list is not handed out until an operator has accepted it"`
}

// AccessExport is the list of open addresses as JSON.
type AccessExport struct {
	At        time.Time     `json:"at"`
	Addresses []OpenAddress `json:"addresses"`
}

// OpenAddress is one of them.
type OpenAddress struct {
	Address string     `json:"address"`
	Account mail.Login `json:"account"`
	Ground  string     `json:"ground"`
}

// LineFilter is what FreeRADIUS adds to an Access-Accept, in the form that its module rest reads.
type LineFilter struct {
	FilterID string `json:"reply:Filter-Id,omitempty"`
}

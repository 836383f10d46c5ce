package wire

import (
	"cmp"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Port25Status is an account's port 25 status: its exceptions, abuse cases and blocks.
type Port25Status struct {
	Account    mail.Login        `json:"account"`
	Home       bool              `json:"home,omitempty" doc:"this is a home office line, which is not eligible for a port 25 exception"`
	Exceptions []Port25Exception `json:"exceptions"`
	Cases      []Port25Case      `json:"cases" doc:"abuse cases, newest first"`
	Servers    []Port25Server    `json:"servers,omitempty" doc:"the account's IP addresses; omitted when listing all accounts"`
	Sessions   []Port25Session   `json:"sessions,omitempty" doc:"online sessions that have a session ID"`
}

// Port25Exception is a request to open port 25 for an IP address, and the decision on it.
type Port25Exception struct {
	Address   string    `json:"address"`
	Ground    string    `json:"ground" enum:"partner,colocation,third-party" doc:"request category"`
	Why       string    `json:"why" doc:"the customer's justification"`
	State     string    `json:"state" enum:"asked,granted,refused,withdrawn" doc:"asked: pending; refused: denied; withdrawn: revoked"`
	Open      bool      `json:"open" doc:"port 25 is open: the exception is granted, no case blocks it, and the address still belongs to the account"`
	Asked     time.Time `json:"asked" doc:"time of the request"`
	AskedBy   string    `json:"asked_by"`
	Due       time.Time `json:"due,omitzero" doc:"deadline for the decision, while the request is pending"`
	Late      bool      `json:"late,omitempty"`
	Decided   time.Time `json:"decided,omitzero"`
	DecidedBy string    `json:"decided_by,omitempty"`
	Reason    string    `json:"reason,omitempty"`

	NeedsInformation bool             `json:"needs_information,omitempty" doc:"the request is waiting for the customer to answer the last question; its state is asked, and it has no deadline"`
	Questions        []Port25Question `json:"questions,omitempty" doc:"the provider's requests for more information, oldest first"`
}

// Port25Question is a request for more information about a requested exception, with the customer's answer.
type Port25Question struct {
	Text       string    `json:"text"`
	Asked      time.Time `json:"asked"`
	AskedBy    string    `json:"asked_by"`
	Answer     string    `json:"answer,omitempty"`
	Answered   time.Time `json:"answered,omitzero"`
	AnsweredBy string    `json:"answered_by,omitempty"`
}

// Port25Case is an abuse case, opened by a complaint, a listing or the detection of an open relay.
type Port25Case struct {
	Number   int          `json:"number" doc:"case number within the account"`
	Address  string       `json:"address,omitempty" doc:"IP address; empty if the case covers the whole account"`
	Opened   time.Time    `json:"opened"`
	Abused   bool         `json:"abused,omitempty" doc:"a complaint was filed, so only an operator can close the case"`
	Relays   bool         `json:"relays,omitempty" doc:"the server was found to be an open relay and has not passed a test since"`
	Blocks   []string     `json:"blocks,omitempty" doc:"active blocks: port (port 25, in the firewall export), filter (packet filter on dial-up sessions), relay (outbound mail), line (the ADSL line is closed)"`
	Turn     string       `json:"turn,omitempty" enum:"customer,provider" doc:"the party that must act next"`
	Due      time.Time    `json:"due,omitzero"`
	Late     bool         `json:"late,omitempty"`
	Closed   time.Time    `json:"closed,omitzero"`
	ClosedBy string       `json:"closed_by,omitempty" doc:"who closed the case; access means an automatic close after a successful test"`
	Reason   string       `json:"reason,omitempty"`
	Notes    []Port25Note `json:"notes,omitempty" doc:"comments; included only when a single case is requested"`

	Listed       bool           `json:"listed,omitempty" doc:"the address was found on an open relay list"`
	CanCloseLine bool           `json:"can_close_line,omitempty" doc:"the account has an ADSL line that is still open, and the customer is overdue"`
	LineClosure  *Port25Closure `json:"line_closure,omitempty" doc:"present while the case keeps the account's line closed"`
}

var blockLabels = map[string]string{"port": "port 25 closed", "filter": "line filtered", "relay": "outbound mail deferred", "line": "LINE CLOSED"}

// DescribeBlocks lists the case's active blocks in English.
func (c *Port25Case) DescribeBlocks() string {
	var blocks []string
	for _, b := range c.Blocks {
		blocks = append(blocks, cmp.Or(blockLabels[b], b))
	}
	return strings.Join(blocks, ", ")
}

// Port25Closure describes the closing of an ADSL line.
type Port25Closure struct {
	At     time.Time `json:"at"`
	By     string    `json:"by" doc:"who closed the line; access means that it was closed automatically"`
	Reason string    `json:"reason"`
}

// Port25Note is a complaint, test result, listing or comment in an abuse case.
type Port25Note struct {
	Kind     string          `json:"kind" enum:"complaint,finding,answer,remark,listing" doc:"finding: open relay test result; listing: entry on an open relay list; answer: comment by the customer; remark: comment by the provider, visible to the customer"`
	At       time.Time       `json:"at"`
	By       string          `json:"by"`
	Text     string          `json:"text,omitempty" doc:"comment text; the text of a complaint is message content and requires scope admin"`
	Dialogue []RelayTestLine `json:"dialogue,omitempty" doc:"SMTP transcript"`
	Lists    []string        `json:"lists,omitempty" doc:"DNSBLs that listed the address"`
}

// RelayTestLine is one line of the SMTP transcript of an open relay test.
type RelayTestLine struct {
	Text  string `json:"text"`
	Ours  bool   `json:"ours,omitempty" doc:"the line was sent by the test client"`
	Wrong bool   `json:"wrong,omitempty" doc:"the server should have rejected the command at this point"`
}

// Port25Server is the port 25 status of one of an account's IP addresses.
type Port25Server struct {
	Address    string     `json:"address"`
	Open       bool       `json:"open" doc:"port 25 is open for this address"`
	Untestable string     `json:"untestable,omitempty" doc:"reason why the address cannot be tested"`
	Test       *RelayTest `json:"test,omitempty" doc:"the latest open relay test"`
}

// RelayTest is an open relay test.
type RelayTest struct {
	State    string          `json:"state" enum:"wanted,running,waiting,open,closed,unknown" doc:"wanted: requested; waiting: the server accepted a test message, which has an hour to arrive; open: open relay; closed: not an open relay"`
	Since    time.Time       `json:"since"`
	Cause    string          `json:"cause" enum:"request,complaint,routine,listing"`
	Doubt    string          `json:"doubt,omitempty" enum:"unreached,unclear,takes,not-his,broken" doc:"why the result is unknown. unreached: no response; unclear: neither accepted nor rejected; takes: accepted, but nothing arrived; not-his: the address no longer belongs to the account; broken: the test was interrupted"`
	Lists    []string        `json:"lists,omitempty" doc:"DNSBLs that listed the address"`
	Dialogue []RelayTestLine `json:"dialogue,omitempty" doc:"SMTP transcript"`
}

// IsRunning reports whether the test has no result yet.
func (t *RelayTest) IsRunning() bool {
	return t.State == "wanted" || t.State == "running" || t.State == "waiting"
}

// InconclusiveReasons maps each value of RelayTest.Doubt to an explanation of why the test was inconclusive.
var InconclusiveReasons = map[string]string{
	"unreached": "no server responded",
	"unclear":   "the server neither accepted the message nor rejected the recipient; it may have blocked the test host or may require TLS",
	"takes":     "the server accepted mail for an external recipient, or a test that it previously relayed, but no message arrived",
	"not-his":   "the address no longer belongs to the account",
	"broken":    "the test was interrupted",
}

// Port25Session is the packet filter status of a customer's online session.
type Port25Session struct {
	NAS      string `json:"nas"`
	ID       string `json:"id"`
	Filtered bool   `json:"filtered,omitempty" doc:"the NAS confirmed that the packet filter is applied"`
	Failed   string `json:"failed,omitempty" doc:"reason why the packet filter could not be updated, or the session of a closed line could not be ended"`
}

// PutPort25Request is a request for a port 25 exception.
type PutPort25Request struct {
	Address string `json:"address"`
	Ground  string `json:"ground" doc:"request category: partner, colocation or third-party"`
	Why     string `json:"why" doc:"justification for the request, visible to the customer"`
}

// PutPort25Decision is a request to grant, deny or revoke a port 25 exception, or to ask for more information.
type PutPort25Decision struct {
	Address  string `json:"address"`
	Decision string `json:"decision" enum:"grant,refuse,withdraw,ask" doc:"ask: more information is needed from the customer"`
	Reason   string `json:"reason" doc:"reason or question, visible to the customer"`
}

// PutPort25Answer is the customer's answer to a request for more information.
type PutPort25Answer struct {
	Address string `json:"address"`
	Text    string `json:"text"`
}

// PutLineType is a request to set an account's line type: home office or business.
type PutLineType struct {
	Home bool `json:"home" doc:"true for a home office line"`
}

// PutRelayTest is a request to run an open relay test.
type PutRelayTest struct {
	Address      string `json:"address"`
	QueueEmptied bool   `json:"queue_emptied,omitempty" doc:"the spam has been removed from the server's own queue; required to lift a block"`
}

// PutPort25Complaint is a request to file an abuse complaint, which blocks the IP address or the whole account.
type PutPort25Complaint struct {
	Address string `json:"address,omitempty" doc:"IP address; empty for the whole account"`
	Text    string `json:"text" doc:"the complaint with full headers, visible only to operators"`
}

// ComplaintTruncated is appended to the text of a complaint that was truncated.
const ComplaintTruncated = "\n(the rest is left out)\n"

// IsTruncated reports whether the last note of the case is a truncated complaint.
func (c *Port25Case) IsTruncated() bool {
	return len(c.Notes) > 0 && strings.HasSuffix(c.Notes[len(c.Notes)-1].Text, ComplaintTruncated)
}

// PutPort25Note is a request to add a comment to an abuse case.
type PutPort25Note struct {
	Text     string `json:"text" doc:"visible to the customer"`
	Customer bool   `json:"customer,omitempty" doc:"record the comment as the customer's reply, received by email or phone; implied for callers restricted to an account"`
}

// ClosePort25Case is a request to close an abuse case and lift its blocks.
type ClosePort25Case struct {
	Reason string `json:"reason" doc:"reason, visible to the customer"`
	Anyway bool   `json:"anyway,omitempty" doc:"force: close the case even though the server is an open relay and has not passed a test since"`
}

// CloseLine is a request to close an ADSL line because of an abuse case.
type CloseLine struct {
	Reason string `json:"reason" doc:"reason, visible to the customer"`
	Force  bool   `json:"force,omitempty" doc:"close the line even though the customer is not overdue"`
}

// ReopenLine is a request to reopen a closed ADSL line.
type ReopenLine struct {
	Reason string `json:"reason" doc:"reason for the audit log"`
}

// Disconnect is a request to have the NAS end a customer's session.
type Disconnect struct {
	Session string `json:"session,omitempty" doc:"session ID; optional if there is only one session"`
	NAS     string `json:"nas,omitempty" doc:"the session's NAS, if the session ID is ambiguous"`
	Reason  string `json:"reason"`
}

// Disconnected is the response to Disconnect.
type Disconnected struct {
	NAS     string `json:"nas"`
	Session string `json:"session"`
	Was     bool   `json:"was" doc:"the session existed; false if the NAS reported no such session and nothing changed"`
}

// Port25Summary summarizes the port 25 firewall export.
type Port25Summary struct {
	Open    int    `json:"open" doc:"number of addresses with port 25 open"`
	Blocked int    `json:"blocked" doc:"number of addresses whose exception is blocked by an abuse case"`
	Doubt   string `json:"doubt,omitempty" doc:"reason why the export is withheld until an operator accepts it"`
}

// Port25Export is the firewall export in JSON format: the IP addresses for which port 25 is open.
type Port25Export struct {
	At        time.Time     `json:"at"`
	Addresses []OpenAddress `json:"addresses"`
}

// OpenAddress is an IP address for which port 25 is open.
type OpenAddress struct {
	Address string     `json:"address"`
	Account mail.Login `json:"account"`
	Ground  string     `json:"ground" doc:"request category"`
}

// LineFilter holds the attributes with which FreeRADIUS filters or rejects a login, in the format of its rest
// module.
type LineFilter struct {
	FilterID string `json:"reply:Filter-Id,omitempty"`

	AuthType     string `json:"control:Auth-Type,omitempty" doc:"Reject if the line is closed"`
	ReplyMessage string `json:"reply:Reply-Message,omitempty" doc:"reason for the rejection"`
}

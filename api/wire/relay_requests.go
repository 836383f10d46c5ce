package wire

import (
	"time"

	"bsmtpd/mail"
)

// AddRelayServer is a customer's request to add a sending server. Exactly one of Address and Name is set.
type AddRelayServer struct {
	Address string `json:"address,omitempty" maxLength:"100" doc:"the server's fixed IP address"`
	Name    string `json:"name,omitempty" maxLength:"100" doc:"the name of a new sending account, which logs in as LOGIN/NAME"`
	Note    string `json:"note,omitempty" maxLength:"200" doc:"visible to the customer"`
	Scram   bool   `json:"scram,omitempty" doc:"also enable SCRAM-SHA-256 for the sending account"`
}

// AddedRelayServer is the result of AddRelayServer.
type AddedRelayServer struct {
	Account  mail.Login    `json:"account"`
	Server   string        `json:"server"`
	Request  *RelayRequest `json:"request,omitempty" doc:"present if the address cannot relay until it is verified or approved"`
	Password *NewPassword  `json:"password,omitempty" doc:"the generated password of a sending account, which is returned only once"`
}

// States of a RelayRequest.
const (
	RelayRequestPending = "pending"
	RelayRequestRefused = "refused"
)

// RelayRequest is a customer's request to register an IP address that the provider has not assigned to them.
type RelayRequest struct {
	Account   mail.Login `json:"account"`
	Address   string     `json:"address"`
	Note      string     `json:"note,omitempty"`
	State     string     `json:"state" enum:"pending,refused"`
	Requested time.Time  `json:"requested"`
	By        string     `json:"by,omitempty"`
	Refused   time.Time  `json:"refused,omitzero"`
	Reason    string     `json:"reason,omitempty" doc:"the operator's reason for the refusal"`

	CodeExpires time.Time  `json:"code_expires,omitzero" doc:"when the one-time code expires or expired; absent if only an operator can complete the request"`
	Code        *RelayCode `json:"code,omitempty" doc:"absent after the code has expired, and for read-only callers"`
}

// RelayCode describes how to send the one-time code of a RelayRequest: as any message from the requested address to
// Recipient, through Server, without SMTP AUTH.
type RelayCode struct {
	Recipient mail.Address `json:"recipient"`
	Server    string       `json:"server" doc:"HOST:PORT of the relay"`
	Swaks     string       `json:"swaks" doc:"a shell command that sends the code"`
	Sendmail  string       `json:"sendmail" doc:"a shell command for a mail server that uses the relay as its smarthost"`
	Telnet    string       `json:"telnet" doc:"a shell command that connects, followed by the lines to type"`
}

// RelayDecision is an operator's decision on a RelayRequest.
type RelayDecision struct {
	Decision string `json:"decision" enum:"approve,refuse"`
	Reason   string `json:"reason,omitempty" maxLength:"200" doc:"shown to the customer; required for a refusal"`
}

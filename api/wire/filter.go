package wire

import (
	"time"

	"bsmtpd/mail"
)

// FilterTestResult is the result of a dry run of the spam filter on one message. A dry run stores, greylists and caches
// nothing.
type FilterTestResult struct {
	Client  string     `json:"client,omitempty" doc:"client IP address; if empty, it is unknown and the checks that need it were skipped"`
	Helo    string     `json:"helo,omitempty"`
	From    string     `json:"from" doc:"envelope sender"`
	To      string     `json:"to"`
	Account mail.Login `json:"account"`
	Guessed []string   `json:"guessed,omitempty" doc:"which of client, helo, from and to were inferred from the message headers"`

	Reply    string  `json:"reply,omitempty" doc:"SMTP reply that would stop the transaction before DATA; empty if it would proceed"`
	Filtered bool    `json:"filtered" doc:"the spam filter is enabled for the account; otherwise the content is not scanned"`
	Verdict  string  `json:"verdict,omitempty" doc:"accept, tag, quarantine, reject or defer, assuming that the message reaches content filtering"`
	Score    float64 `json:"score"`
	Why      string  `json:"why,omitempty"`
	Answer   string  `json:"answer,omitempty" doc:"SMTP reply after DATA, if the message would be rejected or deferred"`
	Fields   string  `json:"fields,omitempty" doc:"headers that would be prepended to the message"`

	Stages []FilterStage `json:"stages"`
}

// FilterStage is the result of one filter stage in a dry run.
type FilterStage struct {
	Name  string        `json:"name"`
	Took  time.Duration `json:"took" doc:"duration in nanoseconds"`
	Score float64       `json:"score,omitempty" doc:"spam score contribution; negative values favor the message"`
	Reply string        `json:"reply,omitempty" doc:"SMTP reply with which this stage would stop a real message"`
	Found []string      `json:"found,omitempty"`

	Signals []Signal `json:"signals,omitempty" doc:"the parts of score"`
	Notes   []string `json:"notes,omitempty" doc:"the entries of found that are not signals"`

	Memory int64 `json:"memory,omitempty" doc:"bytes allocated by the node during this stage, including for other mail, plus the memory used by attachment workers; a busy node overstates the need"`
}

// Signal is one contribution to a message's spam score.
type Signal struct {
	Name   string  `json:"name" doc:"such as content, SPF fail or known correspondent"`
	Detail string  `json:"detail,omitempty" doc:"what the signal applies to, such as a domain; may be shortened or omitted"`
	Points float64 `json:"points" doc:"negative values favor the message"`
}

// Text returns the name and the detail.
func (s Signal) Text() string {
	if s.Detail == "" {
		return s.Name
	}
	return s.Name + ": " + s.Detail
}

// Labels for training the spam classifier.
const (
	Spam = "spam"
	Ham  = "ham"
)

// SetupGuide holds the setup instructions for a customer's DNS and mail server, in the customer's language.
type SetupGuide struct {
	Account  mail.Login     `json:"account"`
	Locale   string         `json:"locale"`
	Server   string         `json:"server,omitempty" doc:"the customer's server software, detected from its banner: postfix, exim, exchange, microsoft365, qmail or stalwart; empty if unknown"`
	Software string         `json:"software,omitempty" doc:"the server software to which the instructions are limited; empty if they cover all"`
	Text     string         `json:"text" doc:"introduction"`
	Sections []SetupSection `json:"sections"`
	Missing  []string       `json:"missing,omitempty" doc:"nodes that did not report their source IPs; wait until they do, or the customer's server will reject their mail"`
}

// SetupSection is one section of the setup instructions.
type SetupSection struct {
	Title    string    `json:"title"`
	Text     []string  `json:"text" doc:"paragraphs"`
	Snippets []Snippet `json:"snippets,omitempty" doc:"sample configurations, with those for the customer's server software first"`
}

package wire

import "bsmtpd/mail"

// NoReport is the value of SpamReport.As that withdraws a report. The others are Spam and Ham.
const NoReport = "none"

// SpamReport reports a message in the history as spam or not spam. It replaces the recipient's earlier report.
type SpamReport struct {
	As      string     `json:"as" enum:"spam,ham,none" doc:"ham means not spam, and needs a spam verdict; none withdraws the report"`
	Account mail.Login `json:"account,omitempty" doc:"the account or user mailbox that reports; by default the caller's own, or the only recipient"`
}

// SpamReportResult confirms a SpamReport.
type SpamReportResult struct {
	ID      string     `json:"id" doc:"queue ID"`
	Account mail.Login `json:"account" doc:"the account or user mailbox for which the report counts"`
	As      string     `json:"as" doc:"spam, ham or none"`
}

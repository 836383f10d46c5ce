package wire

// ServerLimits are the configured limits on what customers may send and add.
type ServerLimits struct {
	MaxMessage    int64      `json:"max_message" doc:"smtpd.max_message, in bytes"`
	MaxSubmission int64      `json:"max_submission" doc:"relay.max_message, in bytes"`
	MaxUpload     int64      `json:"max_upload" doc:"mailbox.max_message, in bytes"`
	MaxRecipients int        `json:"max_recipients" doc:"smtpd.max_recipients"`
	Allowance     Allowance  `json:"allowance" doc:"api.mailboxes"`
	Free          PlanLimits `json:"free" doc:"relay.plans.free"`
	Paid          PlanLimits `json:"paid" doc:"relay.plans.paid"`
}

// PlanLimits are the main sending limits of a plan. 0 means unlimited.
type PlanLimits struct {
	Recipients int   `json:"recipients" doc:"per message; 0 for unlimited"`
	Messages   int   `json:"messages" doc:"per account in 5 minutes; 0 for unlimited"`
	Volume     int64 `json:"volume" doc:"bytes per domain and month, besides the allowance for inbound mail; 0 for unlimited"`

	RecipientsUnknown int `json:"recipients_unknown" doc:"per message from a domain that is not the account's; 0 for no separate limit"`
	MessagesUnknown   int `json:"messages_unknown" doc:"from such domains in 5 minutes; 0 for no separate limit"`
}

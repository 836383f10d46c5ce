package wire

import "time"

// Export is a request for the content of messages, which are selected by ID or by a filter.
type Export struct {
	IDs    []string `json:"ids,omitempty" maxItems:"10000" doc:"queue IDs; each selects every copy, also in the trash. QUEUE:QUEUE_ID selects one"`
	Filter Filter   `json:"filter,omitzero" required:"false" doc:"an alternative to ids; it selects quarantined mail and held viruses only by their state"`
	All    bool     `json:"all,omitempty" doc:"must be true if there are no ids and the filter is empty"`
	Path   string   `json:"path" doc:"the destination on the client's host, for the audit log"`
	Reason string   `json:"reason,omitempty" maxLength:"500" doc:"reason to record in the audit log"`
}

// ExportLine is a line of the response to an Export. The first line is a summary. Each message then has any number of
// lines with Data, the last of which has an ID.
type ExportLine struct {
	Total   int      `json:"total,omitempty" doc:"first line: the number of selected messages; some may leave the queue before their turn"`
	Missing []string `json:"missing,omitempty" doc:"first line: the ids that do not exist"`
	Omitted []string `json:"omitted,omitempty" doc:"first line: related mail that is not selected, and how to select it"`

	Data    []byte    `json:"data,omitempty" doc:"the next part of a message, which starts with its envelope as Return-Path and Delivered-To headers"`
	ID      string    `json:"id,omitempty" doc:"QUEUE:QUEUE_ID of the message that ends with this line"`
	Arrived time.Time `json:"arrived,omitzero"`
	Error   string    `json:"error,omitempty" doc:"why the message cannot be read; discard its data"`
}

package wire

import "time"

// PutAnnouncement is a request to notify all customers of new source IPs for their mail.
type PutAnnouncement struct {
	Addresses []string `json:"addresses" minItems:"1" example:"192.0.2.9"`
	From      string   `json:"from" doc:"first day (UTC) on which mail is sent from these addresses" example:"2027-01-15"`
	Soon      bool     `json:"soon,omitempty" doc:"force: allow less than the two weeks' notice that customers need"`
	Reason    string   `json:"reason,omitempty" maxLength:"500" doc:"reason to record in the audit log"`
	DryRun    bool     `json:"dry_run,omitempty" doc:"validate and count the customers to notify, without sending anything"`
}

// Announcement is a source IP announcement and the progress of its notifications.
type Announcement struct {
	Addresses []string  `json:"addresses"`
	From      string    `json:"from" doc:"start date in UTC, such as 2027-01-15"`
	At        time.Time `json:"at,omitzero" doc:"creation time"`
	By        string    `json:"by,omitempty"`
	Customers int64     `json:"customers" doc:"number of customers to notify, as of creation"`
	Told      int64     `json:"told" doc:"notifications sent"`
	Silent    int64     `json:"silent" doc:"customers skipped so far because they have no deliverable contact address"`
	Closed    int64     `json:"closed" doc:"customers skipped so far because their account is inactive"`
	Done      time.Time `json:"done,omitzero" doc:"completion time"`
}

// AnnouncedSource is an announced future source IP and its start date.
type AnnouncedSource struct {
	Address string `json:"address"`
	From    string `json:"from" doc:"start date in UTC, such as 2027-01-15"`
}

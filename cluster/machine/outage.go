package machine

import (
	"bsmtpd/account/events"
	"bsmtpd/account/outage"
	"bsmtpd/spool"
)

// ReportOutage is the command that records the start or end of a customer's outage, publishes its event and queues its
// notice, atomically.
type ReportOutage struct {
	Report outage.Report `cbor:"1,keyasint"`
	Notice spool.Enqueue `cbor:"2,keyasint"` // has no Targets if no notice is due
}

func (c ReportOutage) notice() (notice, error) { return newNotice(c.Notice, "an outage notice") }

// record returns mail.NotFound if the report is already recorded or no longer due.
func (c ReportOutage) record(tx *txn) (send bool, err error) {
	f, err := c.Report.Apply(tx.Tx, outage.Env{Now: tx.Now, Spool: tx.settings.Spool, Limits: tx.settings.Limits})
	if err != nil || f.Change == outage.Abandoned {
		return false, err
	}
	e := events.Event{Kind: events.Resumed, Since: f.Since, Waiting: f.Queue.Messages, Size: f.Queue.Bytes}
	if f.Change == outage.Began {
		e.Kind = events.Outage
		e.Reason = f.Routes[0].LastReason
	}
	return !f.IsCovered, tx.publish(f.Login, e)
}

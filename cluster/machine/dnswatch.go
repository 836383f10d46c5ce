package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// RecordDNSCheck is the command that records the result of a DNS check of a customer's domain and queues the notice
// to the customer, atomically.
type RecordDNSCheck struct {
	Update findings.Update `cbor:"1,keyasint"`
	Notice spool.Enqueue   `cbor:"2,keyasint"` // has no Targets if no notice is sent
}

func (c RecordDNSCheck) notice() (notice, error) { return newNotice(c.Notice, "a DNS notification") }

func (c RecordDNSCheck) record(tx *txn) (send bool, err error) {
	status := &c.Update.Status
	d, err := tx.domain(status.Domain)
	if err != nil {
		return false, err
	}
	if d != nil && c.Update.Notice == findings.NoticeRemoval {
		return false, mail.Fail(mail.Conflict, string(d.Name)+" has been added again")
	}
	owned := d != nil && d.Login == status.Login
	if err := c.Update.Apply(tx.Tx, tx.Now, owned); err != nil {
		return false, err
	}
	// Without DNS monitoring, RecordSPFStatus sends a notice about SPF only. Keep its record up to date, so that
	// the customer does not get the same notice again after monitoring is turned off.
	if notified := status.Notified.Has(findings.SPF); owned && (notified || !status.Unknown.Has(findings.SPF)) {
		_, err := relay.RecordSPFStatus{Login: status.Login, Domain: status.Domain, Failing: notified}.Apply(tx.Tx, tx.Now)
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return false, err
		}
	}
	return true, nil
}

// RemoveWatchedDomain is the command that removes a domain under DNS monitoring and records that its owner must be
// notified.
type RemoveWatchedDomain struct {
	Remove directory.RemoveDomain `cbor:"1,keyasint"`
}

func removeWatchedDomain(tx *txn, c RemoveWatchedDomain) error {
	old, err := tx.domain(c.Remove.Name)
	if err != nil {
		return err
	}
	if err := removeDomain(tx, c.Remove); err != nil || old == nil {
		return err
	}
	return findings.MarkRemoved(tx.Tx, tx.Now, findings.Key{Login: old.Login, Domain: old.Name}, old.Created, old.IsPushed() && old.Route == nexthop.Route{})
}

func decideDNS(tx *txn, c findings.Decide) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.audit(c.By, "dns "+string(c.Action), "dns", "", c.Reason)
}

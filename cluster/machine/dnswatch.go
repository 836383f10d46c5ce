package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Looked notes what was found in the DNS of a customer's domain, and queues the letter to him: both are
// done, or neither.
type Looked struct {
	Note   findings.Update `cbor:"1,keyasint"`
	Letter spool.Enqueue   `cbor:"2,keyasint"` // without Targets: nobody gets one
}

func (c Looked) notice() (notice, error) { return newNotice(c.Letter, "a DNS notification") }

func (c Looked) record(m *moves) (send bool, err error) {
	w := &c.Note.Status
	d, err := m.domain(w.Domain)
	if err != nil {
		return false, err
	}
	if d != nil && c.Note.Notice == findings.NoticeRemoval {
		return false, mail.Fail(mail.Conflict, string(d.Name)+" has been added again")
	}
	his := d != nil && d.Login == w.Login
	if err := c.Note.Apply(m.Tx, m.Now, his); err != nil {
		return false, err
	}
	// Where domains are not watched there is a letter about SPF alone (Unpublished). Its row is kept in step,
	// so that nobody hears the same again when the watch ends, or the release before comes back.
	if told := w.Notified.Has(findings.SPF); his && (told || !w.Unknown.Has(findings.SPF)) {
		_, err := relay.RecordSPFStatus{Login: w.Login, Domain: w.Domain, Failing: told}.Apply(m.Tx, m.Now)
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return false, err
		}
	}
	return true, nil
}

// RemoveWatched removes a domain, and notes that its owner is to hear of it.
type RemoveWatched struct {
	Remove directory.RemoveDomain `cbor:"1,keyasint"`
}

func removeWatched(m *moves, c RemoveWatched) error {
	old, err := m.domain(c.Remove.Name)
	if err != nil {
		return err
	}
	if err := removeDomain(m, c.Remove); err != nil || old == nil {
		return err
	}
	return findings.MarkRemoved(m.Tx, m.Now, findings.Key{Login: old.Login, Domain: old.Name}, old.Created, old.IsPushed() && old.Route == directory.Route{})
}

func decideDNS(m *moves, c findings.Decide) error {
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.audit(c.By, "dns "+string(c.Action), "dns", "", c.Reason)
}

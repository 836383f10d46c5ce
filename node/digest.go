package node

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/bounce"
	"bsmtpd/spool"
)

// private reports whether a quarantined message is hidden from partners, and a partner could read a digest to these readers.
func (p places) private(m *spool.Message, readers bounce.People) bool {
	dir := p.node.Directory()
	if slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return dir.IsPushed(r.Address) }) {
		return false
	}
	return slices.ContainsFunc(readers.To, func(t spool.Target) bool {
		d, err := dir.Lookup(t.To[0].Address)
		if err != nil || d.Account == nil || d.InMailbox() {
			return err != nil
		}
		partner, err := p.node.People().PartnerOf(d.Account.Login, d.Account.Created)
		return err != nil || partner != "" || directory.IsPartnerRoute(d.Account, d.Domain)
	})
}

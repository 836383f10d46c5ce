package directory

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file writes the FormerHolder records.

// stopsForwardsVersion is the first protocol version that sets FormerHolder.StopsForwards.
const stopsForwardsVersion = 24

// ReassignmentVersion is the first protocol version that records FormerHolder.Identity, the loss of an address at the
// provider's domains, and that of an alias whose domain leaves the account.
const ReassignmentVersion = 25

// heldAddresses returns the addresses of a, which may be nil, whose loss is recorded. An address at the provider's
// domains has an empty domain.
func heldAddresses(a *Account, protocol Protocol) []mail.Address {
	addresses := slices.Clone(a.ActiveAddresses())
	if a == nil || !protocol.since(ReassignmentVersion) {
		return addresses
	}
	if !a.NoLoginAddress {
		addresses = append(addresses, mail.Address(a.Login+"@"))
	}
	for _, alias := range a.Aliases {
		addresses = append(addresses, mail.Address(alias+"@"))
	}
	return addresses
}

// recordFormerAddresses records the addresses that a mailbox loses in a change from old to a. Either may be nil.
func recordFormerAddresses(tx kv.Tx, now mail.Time, old, a *Account, protocol Protocol) error {
	before := heldAddresses(old, protocol)
	after := heldAddresses(a, protocol)
	for _, address := range before {
		if slices.Contains(after, address) {
			continue
		}
		if protocol.since(ReassignmentVersion) && address.Domain() != "" {
			d, err := Reader{R: tx}.Domain(address.Domain())
			if mail.IgnoreUndecodable(err) != nil {
				return err
			}
			hasDomain := d != nil && d.Login == old.Owner
			if err == nil && !hasDomain { // the address was lost with its domain, and may be another customer's by now
				continue
			}
		}
		if err := recordLoss(tx, now, address, old, protocol); err != nil {
			return err
		}
	}
	return nil
}

// RecordAccountLoss records that an account or user mailbox, which is about to be deleted, loses its addresses.
func RecordAccountLoss(tx kv.Tx, now mail.Time, login mail.Login) error {
	a, err := Reader{R: tx}.StoredAccount(login)
	if err != nil {
		return err
	}
	return recordFormerAddresses(tx, now, a, nil, ReassignmentVersion)
}

// RecordDomainLoss records that an account's user mailboxes lose their addresses and aliases in a domain.
func RecordDomainLoss(tx kv.Tx, now mail.Time, d AccountDomain) (err error) {
	for m := range (Reader{R: tx}).MailboxesOf(d.Login, &err) {
		for _, address := range m.ActiveAddresses() {
			if address.Domain() != d.Name {
				continue
			}
			if err := recordLoss(tx, now, address, &m, ReassignmentVersion); err != nil {
				return err
			}
		}
	}
	return mail.IgnoreUndecodable(err)
}

func recordLoss(tx kv.Tx, now mail.Time, address mail.Address, m *Account, protocol Protocol) error {
	holders, err := formerHolders(tx, string(address))
	if err != nil {
		return err
	}
	if n := len(holders); n > 0 && protocol.since(ReassignmentVersion) {
		if last := holders[n-1]; last.Login == m.Login && last.Created == m.Created {
			holders = holders[:n-1] // one mailbox must not displace the earlier ones
		}
	}
	holder := FormerHolder{Login: m.Login, Created: m.Created, Until: now, Owner: m.Customer()}
	holder.StopsForwards = protocol.since(stopsForwardsVersion)
	if protocol.since(ReassignmentVersion) {
		state, err := Reader{R: tx}.RestoreState(m)
		if err != nil {
			return err
		}
		holder.Identity = state.Customer
	}
	holders = append(holders[max(len(holders)+1-maxFormerHolders, 0):], holder)
	return tx.Set(joinKey(formerAddressPrefix, string(address)), kv.Encode(holders))
}

// MarkVacantAddresses sets VacantAt in the last former holder of each address, if it is a legacy one for which isVacant
// returns true.
func MarkVacantAddresses(tx kv.Tx, now mail.Time, isVacant func(FormerHolder) (bool, error)) (err error) {
	var addresses []string
	prefix := []byte(formerAddressPrefix)
	for key := range tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		addresses = append(addresses, string(key[len(prefix):]))
	}
	if err != nil {
		return err
	}
	for _, address := range addresses {
		holders, err := formerHolders(tx, address)
		if err != nil {
			return err
		}
		if len(holders) == 0 {
			continue
		}
		last := &holders[len(holders)-1]
		if !last.StopsForwards || !last.IsLegacy() || last.VacantAt != 0 {
			continue
		}
		last.Address = mail.Address(address)
		vacant, err := isVacant(*last)
		if err != nil {
			return err
		}
		d, err := Reader{R: tx}.Lookup(last.Address)
		switch {
		case vacant:
			last.VacantAt = now
		case err != nil && !mail.IsUndecodable(err):
			return err
		default:
			last.WasRedirected = err == nil && d.User == nil
		}
		if err := tx.Set(joinKey(formerAddressPrefix, address), kv.Encode(holders)); err != nil {
			return err
		}
	}
	return nil
}

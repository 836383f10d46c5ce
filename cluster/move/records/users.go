package records

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file holds the kinds for portal users: the customer, and the readers of single addresses.

// hasPrincipal reports whether a principal is the account's customer, or reads one of its addresses. The
// readers of a user mailbox's addresses in the account's domains belong to the account.
func (a *account) hasPrincipal(p users.Principal) (bool, error) {
	address, dir := p.Reader(), directory.Reader{R: a.r}
	if address == "" {
		return p.Account() == a.login, nil
	}
	d, err := dir.DomainFor(address.Domain())
	if err != nil || d != nil {
		return d != nil && d.Login == a.login, mail.IgnoreUndecodable(err)
	}
	dir.ProviderDomains = []mail.Domain{address.Domain()} // the state does not list them
	dest, err := dir.Lookup(address)
	return dest.Account != nil && dest.Holder().Login == a.login, mail.IgnoreUndecodable(err)
}

// listByPrincipal returns the records under a prefix whose keys continue with one of the account's principals, and
// end there or at a NUL. Their names are the keys without the prefix. For an account, it reads the records of all
// readers.
func (a *account) listByPrincipal(prefix string) (list []Record, err error) {
	own := prefix + string(users.AccountPrincipal(a.login))
	readers := prefix + string(users.ReaderPrincipal(""))
	if a.owner != "" {
		readers += string(a.login) + "@"
	}
	for _, keys := range []kv.Range{{From: []byte(own), To: []byte(own + "\x01")}, kv.Prefix(readers)} {
		err := kv.Each(a.r, keys, func(key, value []byte) error {
			name := key[len(prefix):]
			p, _, _ := bytes.Cut(name, []byte{0})
			ours, err := a.hasPrincipal(users.Principal(p))
			if ours {
				list = append(list, Record{Name: name, Value: value})
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

func listTOTP(a *account) ([]Record, error) { return a.listByPrincipal(users.TOTPRecords.Prefix) }

func putTOTP(im *importer, _ *kind, rec *Record) error {
	if err := im.requirePrincipal(users.Principal(rec.Name)); err != nil {
		return err
	}
	return im.Tx.Set([]byte(users.TOTPRecords.Prefix+string(rec.Name)), rec.Value)
}

func (im *importer) requirePrincipal(p users.Principal) error {
	ours, err := im.hasPrincipal(p)
	if err == nil && (!ours || strings.ContainsRune(string(p), 0)) {
		err = mail.Failf(mail.Invalid, "user %.80q does not belong to account %s in this cluster", p, im.login)
	}
	return err
}

func dropTOTP(w *writer, _ *kind, rec *Record) error {
	return w.Tx.Delete([]byte(users.TOTPRecords.Prefix + string(rec.Name)))
}

// digestOf returns the digest at the end of the name of an index record.
func digestOf(name []byte) string { return string(name[max(0, len(name)-len(users.Digest{})):]) }

// listPasskeys returns the account's passkeys, named like their index records.
func listPasskeys(a *account) ([]Record, error) {
	list, err := a.listByPrincipal(users.PasskeyIndexRecords.Prefix)
	for i := 0; err == nil && i < len(list); i++ {
		list[i].Value, err = a.r.Get([]byte(users.PasskeyRecords.Prefix + digestOf(list[i].Name)))
	}
	return slices.DeleteFunc(list, func(rec Record) bool { return rec.Value == nil }), err
}

func putPasskey(im *importer, _ *kind, rec *Record) error {
	p, err := decode[users.Passkey](rec)
	if err != nil {
		return err
	}
	digest := users.PasskeyDigest(p.ID)
	if string(rec.Name) != string(p.Principal)+"\x00"+string(digest[:]) {
		return mail.Failf(mail.Invalid, "a passkey of %.80q does not match its name", p.Principal)
	}
	key := []byte(users.PasskeyRecords.Prefix + string(digest[:]))
	other, err := im.Tx.Get(key)
	if err == nil && other != nil {
		err = mail.Failf(mail.Exists, "passkey %.80q of %.80s is registered to another user", p.Name, p.Principal)
	}
	return cmp.Or(err, im.requirePrincipal(p.Principal), im.Tx.Set(key, rec.Value), im.Tx.Set([]byte(users.PasskeyIndexRecords.Prefix+string(rec.Name)), nil))
}

func dropPasskey(w *writer, _ *kind, rec *Record) error {
	return cmp.Or(w.Tx.Delete([]byte(users.PasskeyRecords.Prefix+digestOf(rec.Name))), w.Tx.Delete([]byte(users.PasskeyIndexRecords.Prefix+string(rec.Name))))
}

func listSessions(a *account) ([]Record, error) {
	return a.listByPrincipal(users.SessionIndexRecords.Prefix)
}

func dropSession(w *writer, _ *kind, rec *Record) error {
	return cmp.Or(w.Tx.Delete([]byte(users.SessionRecords.Prefix+digestOf(rec.Name))), w.Tx.Delete([]byte(users.SessionIndexRecords.Prefix+string(rec.Name))))
}

// exportReferral replaces the record with the name of the account's partner.
func exportReferral(x *Exporter, rec *Record) error {
	partner, err := users.Reader{R: x.r}.PartnerOf(x.login, x.created)
	if rec.Value = []byte(partner); partner == "" {
		return cmp.Or(mail.IgnoreUndecodable(err), errSkip)
	}
	return nil
}

// putReferral assigns the account to the partner of the same name, if this cluster has one.
func putReferral(im *importer, _ *kind, rec *Record) error {
	_, err := users.AssignPartner{Login: im.login, Partner: string(rec.Value)}.Apply(im.Tx, im.Now, im.created)
	if mail.KindOf(err) == mail.NotFound {
		return nil
	}
	return err
}

func dropReferral(w *writer, _ *kind, _ *Record) error {
	_, err := users.AssignPartner{Login: w.login}.Apply(w.Tx, w.Now, w.created)
	return err
}

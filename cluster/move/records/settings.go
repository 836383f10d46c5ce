package records

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"net/netip"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds the kinds of settings that have an index or a total, or that refer to other records.

func putAccount(im *importer, _ *kind, rec *Record) error {
	a, err := decode[directory.Account](rec)
	if err != nil {
		return err
	}
	if a.Owner != im.owner {
		return mail.Failf(mail.Invalid, "the record of %s has the wrong owner %.80q", im.login, a.Owner)
	}
	if err := im.checkProtocol(a.RequiredProtocol()); err != nil {
		return err
	}
	a.Login, im.created = im.login, a.Created
	return directory.ImportAccount(im.Tx, a, im.directory().Servers)
}

// firstCheckedProtocol is the first version whose settings checkProtocol refuses. Older log entries were not checked.
const firstCheckedProtocol = 24

// checkProtocol refuses a record that this cluster cannot store yet. The source may have been finalized, and the
// record written, after the move was planned.
func (im *importer) checkProtocol(required int) error {
	if required < firstCheckedProtocol || im.Since(required) {
		return nil
	}
	return mail.Failf(mail.Invalid, "the mail or settings of %s need protocol version %d; "+
		`cancel the move, upgrade the destination, and run "bsmtpd cluster finalize" there`, im.login, required)
}

func dropAccount(w *writer, _ *kind, _ *Record) error {
	return directory.DropAccount(w.Tx, w.Now, w.login)
}

// exportDomain turns a record of the account's domain index into that of the domain.
func exportDomain(x *Exporter, rec *Record) error {
	d, err := directory.Reader{R: x.r}.Domain(mail.Domain(rec.Name))
	if d == nil || d.Login != x.login {
		return cmp.Or(err, errSkip)
	}
	rec.Value = kv.Encode(d)
	return nil
}

func putDomain(im *importer, _ *kind, rec *Record) error {
	d, err := decode[directory.Domain](rec)
	if err != nil {
		return err
	}
	if err := im.checkProtocol(d.RequiredProtocol()); err != nil {
		return err
	}
	d.Login, d.Name = im.login, mail.Domain(rec.Name)
	return directory.ImportDomain(im.Tx, d)
}

func dropDomain(w *writer, _ *kind, rec *Record) error {
	return directory.DropDomain(w.Tx, w.login, mail.Domain(rec.Name))
}

func dropRemovedDomain(w *writer, k *kind, rec *Record) error {
	name := mail.Domain(rec.Name)
	d, err := directory.Reader{R: w.Tx}.RemovedDomain(directory.AccountDomain{Login: w.login, Name: name})
	if err != nil || d == nil {
		return cmp.Or(err, w.delete(k, rec))
	}
	hadMirror, err := catalog.PurgeRetained(w.Tx, w.Now, w.login, name)
	if hadMirror {
		w.Effects = append(w.Effects, spool.Effect{Kind: spool.EffectMirror})
	}
	return cmp.Or(err, directory.DeleteRemoved(w.Tx, *d))
}

func dropMirror(w *writer, _ *kind, rec *Record) error {
	w.Effects = append(w.Effects, spool.Effect{Kind: spool.EffectMirror})
	_, err := catalog.DeleteMirror(w.Tx, w.Now, w.login, mail.Domain(rec.Name))
	return err
}

// movedAuditKey returns the key of an audit record that came from another cluster. name is its inverted number.
func movedAuditKey(login mail.Login, name []byte) []byte {
	return append([]byte(directory.MovedAuditRecords.Prefix+string(login)+"\x00"), name...)
}

// lastMovedAudit returns the highest number of the audit records that an account has brought along, or 0.
func lastMovedAudit(r kv.Reader, login mail.Login) (uint64, error) {
	prefix := movedAuditKey(login, nil)
	keys, err := kv.Keys(r, kv.Prefix(prefix), 1)
	if len(keys) == 0 || len(keys[0]) != len(prefix)+8 {
		return 0, err
	}
	return ^binary.BigEndian.Uint64(keys[0][len(prefix):]), nil
}

// exportAudit numbers this cluster's audit records after those of earlier clusters.
func exportAudit(x *Exporter, rec *Record) error {
	rec.Name = binary.BigEndian.AppendUint64(nil, ^(x.auditBase + ^binary.BigEndian.Uint64(rec.Name)))
	return nil
}

func putAudit(im *importer, _ *kind, rec *Record) error {
	return im.Tx.Set(movedAuditKey(im.login, rec.Name), rec.Value)
}

// exportForward keeps orphaned copies and removed destinations from restarting in the other cluster.
func exportForward(x *Exporter, rec *Record) error {
	f, err := relay.DecodeForward(x.login, string(rec.Name), rec.Value)
	if err != nil {
		return nil // a damaged forward moves as it is
	}
	rest, err := f.ForExport(x.dir, true)
	if rest == nil {
		return cmp.Or(err, errSkip)
	}
	rec.Value = kv.Encode(rest)
	return err
}

func putLearned(im *importer, k *kind, rec *Record) error {
	return learned.Import(im.Tx, im.Now, k.key(im.login, rec.Name), rec.Value)
}

func dropLearned(w *writer, k *kind, rec *Record) error {
	return learned.Drop(w.Tx, w.Now, k.key(w.login, rec.Name), rec.Value)
}

func listKey(login mail.Login, rec *Record) (key lists.Key, ok bool) {
	domain, pattern, ok := bytes.Cut(rec.Name, []byte{0})
	return lists.Key{Account: login, Domain: mail.Domain(domain), Pattern: lists.Pattern(pattern)}, ok
}

func putListEntry(im *importer, _ *kind, rec *Record) error {
	e, err := decode[lists.Entry](rec)
	if err != nil {
		return err
	}
	if key, ok := listKey(im.login, rec); !ok || e.Key() != key {
		return mail.Failf(mail.Invalid, "the list entry %s does not match its name %.80q", e.Key(), rec.Name)
	}
	return lists.Import(im.Tx, im.Now, e)
}

func dropListEntry(w *writer, k *kind, rec *Record) error {
	key, _ := listKey(w.login, rec)
	return cmp.Or(lists.Drop(w.Tx, w.Now, key), w.delete(k, rec))
}

// listRules returns the active rules that match only the account's mail, named by their IDs.
func listRules(a *account) (list []Record, err error) {
	rules, _, err := rulebook.Reader{R: a.r}.Rules()
	for _, r := range rules {
		if r.IsActive(a.now) && r.IsOfAccount(a.login) {
			list = append(list, Record{Name: binary.BigEndian.AppendUint64(nil, uint64(r.ID)), Value: kv.Encode(r)})
		}
	}
	return list, err
}

func putRule(im *importer, _ *kind, rec *Record) error {
	r, err := decode[rulebook.Rule](rec)
	if err != nil {
		return err
	}
	old := rulebook.ID(binary.BigEndian.Uint64(rec.Name))
	if old == 0 || !r.IsOfAccount(im.login) {
		return mail.Failf(mail.Invalid, "%s does not belong to account %s", old, im.login)
	}
	if im.Rules == nil {
		im.Rules = map[rulebook.ID]rulebook.ID{}
	}
	im.Effects = append(im.Effects, spool.Effect{Kind: spool.EffectRules})
	im.Rules[old], err = rulebook.Import(im.Tx, im.Now, r)
	return err
}

// dropRule ends the account's rules. The leader deletes them once they hold no outbound mail.
func dropRule(w *writer, _ *kind, _ *Record) error {
	w.Effects = append(w.Effects, spool.Effect{Kind: spool.EffectRules})
	_, err := rulebook.EndAccountRules(w.Tx, w.Now, w.login)
	return err
}

// claim stores an index record whose value is the login. It returns mail.Exists if another account has it.
func (im *importer) claim(key []byte, what string) error {
	owner, err := im.Tx.Get(key)
	if err == nil && owner != nil && mail.Login(owner) != im.login {
		return mail.Failf(mail.Exists, "%s belongs to account %s", what, owner)
	}
	return cmp.Or(err, im.Tx.Set(key, []byte(im.login)))
}

// owns reports whether an index record has the account's login as its value.
func (a *account) owns(key []byte) (bool, error) {
	owner, err := a.r.Get(key)
	return mail.Login(owner) == a.login, err
}

// unclaim reverses claim.
func (w *writer) unclaim(key []byte) error {
	if owned, err := w.owns(key); err != nil || !owned {
		return err
	}
	return w.Tx.Delete(key)
}

// serverAddressKey returns the index key of a sending server, or nil if the server is not an IP address.
func serverAddressKey(rec *Record) []byte {
	a, err := netip.ParseAddr(string(rec.Name))
	if err != nil {
		return nil
	}
	return a.Unmap().AppendTo([]byte(relay.AddressIndexRecords.Prefix))
}

func putServer(im *importer, k *kind, rec *Record) (err error) {
	if key := serverAddressKey(rec); key != nil {
		err = cmp.Or(im.checkServer(rec), im.claim(key, "sending server "+string(rec.Name)))
	}
	return cmp.Or(err, im.set(k, rec))
}

// checkServer returns mail.Exists if another account has taken the address of a server since it was reserved.
func (im *importer) checkServer(rec *Record) error {
	dir := im.directory()
	a, err := dir.Account(im.login)
	if a == nil {
		return err
	}
	address, _ := netip.ParseAddr(string(rec.Name))
	return dir.CheckClaim(directory.AddressClaim(im.login, directory.SendingServer, address), false, a.Addresses)
}

func dropServer(w *writer, k *kind, rec *Record) (err error) {
	if key := serverAddressKey(rec); key != nil {
		err = w.unclaim(key)
	}
	return cmp.Or(err, w.delete(k, rec))
}

func putRequests(im *importer, k *kind, rec *Record) error {
	return cmp.Or(im.set(k, rec), registration.Reindex(im.Tx, im.Now, im.login))
}

func dropRequests(w *writer, _ *kind, _ *Record) error {
	return registration.DeleteAccount(w.Tx, w.login)
}

// eachPort25Secret calls visit with each relay test token and reply address in a record, and its index key.
func eachPort25Secret(r *port25.Record, visit func(key []byte, erase func()) error) (err error) {
	for i := range r.Tests {
		if t := &r.Tests[i]; t.Token != "" {
			err = cmp.Or(err, visit([]byte(port25.TokenIndexRecords.Prefix+t.Token), func() { t.Token = "" }))
		}
	}
	for i := range r.Cases {
		if c := &r.Cases[i]; c.ReplyAddress != "" {
			err = cmp.Or(err, visit([]byte(port25.ReplyIndexRecords.Prefix+strings.ToLower(string(c.ReplyAddress))), func() { c.ReplyAddress = "" }))
		}
	}
	return err
}

// exportPort25 omits the tokens and reply addresses that have been revoked.
func exportPort25(x *Exporter, rec *Record) error {
	return rewrite(rec, func(r *port25.Record) error {
		return eachPort25Secret(r, func(key []byte, erase func()) error {
			valid, err := x.owns(key)
			if !valid {
				erase()
			}
			return err
		})
	})
}

func putPort25(im *importer, k *kind, rec *Record) error {
	r, err := decode[port25.Record](rec)
	if err != nil {
		return err
	}
	return cmp.Or(im.set(k, rec), eachPort25Secret(&r, func(key []byte, _ func()) error { return im.claim(key, "a port 25 token") }))
}

func dropPort25(w *writer, k *kind, rec *Record) error {
	r, _ := decode[port25.Record](rec) // a damaged record leaves harmless index records
	return cmp.Or(w.delete(k, rec), eachPort25Secret(&r, func(key []byte, _ func()) error { return w.unclaim(key) }))
}

// exportFeed enables the feed by itself if this cluster enables all feeds, because the destination may not.
func exportFeed(x *Exporter, rec *Record) error {
	global, _, err := events.Reader{R: x.r}.GlobalState()
	return cmp.Or(err, rewrite(rec, func(f *events.Feed) error {
		f.Enabled = f.Enabled || global.Enabled && f.Started != 0
		return nil
	}))
}

// exportWebhookAttempt omits the cause, as exportRejections does.
func exportWebhookAttempt(_ *Exporter, rec *Record) error {
	var a events.Attempt
	if kv.Decode(rec.Value, &a) == nil {
		a.Cause = ""
		rec.Value = kv.Encode(a)
	}
	return nil
}

// exportRejections omits the causes; see exportQueue. An undecodable record is expendable, and is copied as it is.
func exportRejections(_ *Exporter, rec *Record) error {
	var all []relay.RejectionCount
	if kv.Decode(rec.Value, &all) == nil {
		relay.ClearCauses(all)
		rec.Value = kv.Encode(all)
	}
	return nil
}

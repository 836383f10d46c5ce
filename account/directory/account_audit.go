package directory

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Each account has its own copy of the audit records that concern it. The owner of a record is decided
// when it is written, so later changes and other accounts' records cannot hide or displace it.

// MaxAccountAudit is the number of audit records kept for each account. The oldest is dropped first.
const MaxAccountAudit = 100_000

// copiedRange is the latest unbroken run of audit records that were copied to their accounts.
// Records written at a protocol version below 15 lie outside it.
type copiedRange struct {
	First uint64    `cbor:"1,keyasint"`
	Last  uint64    `cbor:"2,keyasint"`
	Since mail.Time `cbor:"3,keyasint"` // the time of record First
}

// readCopiedRange returns the stored range. It treats a missing or undecodable record as an empty range.
func readCopiedRange(r kv.Reader) (c copiedRange, err error) {
	v, err := r.Get([]byte(copiedRangeKey))
	if err != nil || v == nil || kv.Decode(v, &c) != nil {
		return copiedRange{}, err
	}
	return c, nil
}

func accountAuditKey(login mail.Login, seq uint64) []byte {
	return binary.BigEndian.AppendUint64(loginPrefix(accountAuditPrefix, login), ^seq)
}

// CopyAudit copies the audit records that are pending in tx to the accounts that they concern.
// It is called once, after a command has made all its changes.
func CopyAudit(tx *kv.Overlay) error { return copyAudit(tx, MaxAccountAudit) }

func copyAudit(tx *kv.Overlay, limit uint64) error {
	keys := tx.WrittenKeys(auditPrefix)
	if len(keys) == 0 {
		return nil
	}
	copied, err := readCopiedRange(tx)
	if err != nil {
		return err
	}
	for _, key := range keys {
		v, err := tx.Get([]byte(key))
		if err != nil {
			return err
		}
		rec, err := decodeAuditRecord([]byte(key), v)
		if err != nil {
			return err
		}
		if copied.First == 0 || copied.Last+1 != rec.Seq {
			copied = copiedRange{First: rec.Seq, Since: rec.At}
		}
		copied.Last = rec.Seq
		if err := copyRecord(tx, rec, limit); err != nil {
			return err
		}
	}
	return tx.Set([]byte(copiedRangeKey), kv.Encode(copied))
}

func copyRecord(tx kv.Tx, rec *AuditRecord, limit uint64) error {
	logins, domains := mentionedNames(rec)
	owners := map[string]string{} // never iterated, so the result is deterministic
	for _, name := range domains {
		d, err := Reader{R: tx}.Domain(mail.Domain(name))
		if err != nil && !mail.IsUndecodable(err) {
			return err
		}
		if d != nil {
			owners[name] = string(d.Login)
			logins = append(logins, string(d.Login))
		}
	}
	slices.Sort(logins)
	for _, login := range slices.Compact(logins) {
		account, err := tx.Get(accountKey(mail.Login(login)))
		if err != nil {
			return err
		}
		part := *rec
		filter := auditFilter{login: login, hadDomain: func(name string, _ uint64) bool { return owners[name] == login }}
		if account == nil || !filter.keep(&part) {
			continue
		}
		if err := appendAccountAudit(tx, mail.Login(login), &part, limit); err != nil {
			return err
		}
	}
	return copyToOwner(tx, rec, limit)
}

// copyToOwner copies a record about the settings or password of a user mailbox to its account.
func copyToOwner(tx kv.Tx, rec *AuditRecord, limit uint64) error {
	login, ok := strings.CutPrefix(rec.Object, "account/")
	if !ok {
		return nil
	}
	dir := Reader{R: tx}
	m, err := dir.StoredAccount(mail.Login(login))
	if m == nil && err == nil && rec.Action == "account remove" && json.Unmarshal([]byte(rec.Before), &m) != nil {
		return nil
	}
	var owner *Account
	if m != nil && m.IsMailbox() {
		owner, err = dir.StoredAccount(m.Owner)
	}
	if owner != nil {
		return appendAccountAudit(tx, owner.Login, rec, limit)
	}
	if mail.IsUndecodable(err) {
		return nil
	}
	return err
}

// Concerns reports whether the record is about one of the logins or domains in names, or about their mail or list entries.
func (c *AuditRecord) Concerns(names []string) bool {
	if names == nil {
		return false
	}
	return slices.ContainsFunc(slices.Concat(mentionedNames(c)), func(name string) bool { return slices.Contains(names, name) })
}

// mentionedNames returns every login and domain by which auditFilter.keep might select a record, and possibly
// others.
func mentionedNames(rec *AuditRecord) (logins, domains []string) {
	logins = []string{parseAuditedOwner(rec.Before), parseAuditedOwner(rec.After)}
	lines := []string{rec.Object}
	if isBatch(rec) {
		lines = append(lines, strings.Split(rec.After, "\n")...)
	}
	for _, line := range lines {
		first, _, _ := strings.Cut(line, " ")
		switch kind, name, _ := strings.Cut(first, "/"); {
		case rec.Action == "password import":
			logins = append(logins, kind)
		case kind == "domain":
			domains = append(domains, name)
		default:
			logins = append(logins, name)
		}
	}
	if rec.Action != "lists change" {
		return logins, domains
	}
	var owners []ListOwner
	if rec.Batch != nil {
		owners = rec.Batch.Owners
	} else {
		owners = legacyMentionedOwners(lines[1:])
	}
	for _, owner := range owners {
		logins = append(logins, string(owner.Account))
		if owner.Domain != "" {
			domains = append(domains, string(owner.Domain))
		}
	}
	return logins, domains
}

func appendAccountAudit(tx kv.Tx, login mail.Login, rec *AuditRecord, limit uint64) error {
	countKey, count := joinKey(auditCountPrefix, string(login)), uint64(0)
	v, err := tx.Get(countKey)
	if err != nil {
		return err
	}
	if len(v) == 8 {
		count = binary.BigEndian.Uint64(v)
	}
	if count >= limit {
		prefix := loginPrefix(accountAuditPrefix, login)
		oldest, _, err := tx.Last(prefix, kv.PrefixEnd(prefix))
		if err == nil && oldest != nil {
			err = tx.Delete(oldest)
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(tx.Set(accountAuditKey(login, rec.Seq), kv.Encode(rec)), tx.Set(countKey, binary.BigEndian.AppendUint64(nil, min(count+1, limit))))
}

// DeleteAccountAudit deletes the audit copies of a removed account. The provider's audit log is unchanged.
func DeleteAccountAudit(tx kv.Tx, login mail.Login) (err error) {
	if err := errors.Join(kv.DeletePrefix(tx, loginPrefix(accountAuditPrefix, login)), kv.DeletePrefix(tx, loginPrefix(movedAuditPrefix, login))); err != nil {
		return err
	}
	return tx.Delete(joinKey(auditCountPrefix, string(login)))
}

// accountAudit returns up to limit of an account's copies before a sequence number, newest first.
// It skips records that do not decode, and then returns a mail.Broken error with the others.
func (r Reader) accountAudit(a *Account, before uint64, limit int) (out []AuditRecord, err error) {
	prefix := loginPrefix(accountAuditPrefix, a.Login)
	var decodeErr error
	for k, v := range r.R.Scan(accountAuditKey(a.Login, before-1), kv.PrefixEnd(prefix), &err) {
		rec, derr := accountAuditTable.Decode(k, v)
		if derr != nil || len(k) != len(prefix)+8 {
			decodeErr = derr
			continue
		}
		if a.LocalAfter(rec.At) { // left by an account that was removed at a protocol version below 15
			break
		}
		rec.Seq = ^binary.BigEndian.Uint64(k[len(prefix):])
		if out = append(out, *rec); len(out) == limit {
			break
		}
	}
	if err == nil {
		err = decodeErr
	}
	return out, err
}

package directory

import (
	"bytes"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An undecodable record must not affect other records (guarantee C15). Presence and access server records only
// reflect events that the access network will repeat. An event therefore moves such a record aside (kv.SetAside)
// and starts over:
//
//	P/  Reset as if the login had no events. Its sessions stay counted at their
//	    access servers until those restart.
//	p/  Reset as if the access server had restarted, because its restart count
//	    is lost. Its sessions end, and each returns with its next Interim-Update.
//	A/  Not reset, because an account is configured data. The event fails until
//	    the whole account is overwritten.
//
// Readers ignore an undecodable p/ record and return an error for P/ and A/. The repair is deterministic because
// every replica has the same bytes. Corruption on only the local disk is a *kv.DamageError, and is never moved
// aside.

// repairer reads presence and access server records for an event, and resets undecodable ones.
type repairer struct {
	tx      kv.Tx
	now     mail.Time
	repairs []string // error texts of the records that were reset
}

func (r *repairer) setAside(key []byte, cause error) error {
	r.repairs = append(r.repairs, cause.Error())
	return kv.SetAside(r.tx, key, int64(r.now))
}

// summary returns the text for EventResult.Repairs.
func (r *repairer) summary() string { return strings.Join(r.repairs, "; ") }

func (r *repairer) presence(login mail.Login) (Presence, error) {
	p, err := presenceTable.Get(r.tx, presenceKey(login))
	if mail.IsUndecodable(err) {
		err = r.setAside(presenceKey(login), err)
	}
	if err != nil || p == nil {
		return Presence{Login: login}, err
	}
	return *p, nil
}

func (r *repairer) server(nas string) (accessServer, error) {
	s, err := readServer(r.tx, nas)
	if !mail.IsUndecodable(err) {
		return s, err
	}
	if err := r.setAside(serverKey(nas), err); err != nil {
		return s, err
	}
	// The time in microseconds exceeds any real restart count, so all existing sessions end.
	s = accessServer{BootCount: uint64(r.now), LastRestart: r.now}
	return s, s.write(r.tx, nas)
}

// lenientServerReader returns a lookup of access servers for read-only callers. It treats an undecodable record as
// a server that has never restarted.
func lenientServerReader(r kv.Reader) func(nas string) (accessServer, error) {
	return func(nas string) (accessServer, error) {
		s, err := readServer(r, nas)
		if mail.IsUndecodable(err) {
			return accessServer{}, nil
		}
		return s, err
	}
}

// wrapAccountError adds repair instructions to an error about an undecodable account record.
func wrapAccountError(login mail.Login, err error) error {
	if !mail.IsUndecodable(err) {
		return err
	}
	return &mail.Error{Op: "directory", Kind: mail.Broken,
		Err: fmt.Errorf("the record of account %s is damaged (%w); replace the whole account with bsmtpd account import FILE, or PUT /api/v1/accounts/%s", login, err, login)}
}

// discardDamagedAccount moves an undecodable account record aside and deletes its index entries, so that the
// account can be rewritten. It returns a version to assume for the lost record, higher than any that a writer has
// seen.
//
// Only the lost record listed its index entries, so the indexes are scanned in full. That takes about a second for
// a million accounts.
func discardDamagedAccount(tx kv.Tx, now mail.Time, login mail.Login) (version uint64, err error) {
	if err := kv.SetAside(tx, accountKey(login), int64(now)); err != nil {
		return 0, err
	}
	if err := kv.DeleteAll(tx, kv.Prefix(mailboxTotalsPrefix)); err != nil { // its owner and quota are unknown
		return 0, err
	}
	var stale [][]byte
	for _, prefix := range []string{addressPrefix, localPartPrefix, relayNetworkPrefix, radiusNamePrefix, mailboxIndexPrefix, mailAddressPrefix, removalIndexPrefix} {
		for k, v := range tx.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if mail.Login(v) == login {
				stale = append(stale, bytes.Clone(k))
			}
		}
		if err != nil {
			return 0, err
		}
	}
	for _, k := range stale {
		if err := tx.Delete(k); err != nil {
			return 0, err
		}
	}
	return uint64(now / 1_000_000), nil // the time in seconds exceeds any real version
}

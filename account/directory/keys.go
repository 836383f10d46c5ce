package directory

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func accountKey(login mail.Login) []byte { return joinKey(accountPrefix, string(login)) }
func domainKey(name mail.Domain) []byte  { return joinKey(domainPrefix, string(name)) }
func localPartKey(local string) []byte   { return joinKey(localPartPrefix, local) }

func domainCountKey(login mail.Login) []byte { return joinKey(domainIndexPrefix, string(login)) }

// domainIndexOf returns the key prefix of an account's domain index. It is unambiguous because logins contain no
// slash.
func domainIndexOf(login mail.Login) []byte { return append(domainCountKey(login), '/') }

func domainIndexKey(login mail.Login, name mail.Domain) []byte {
	return append(domainIndexOf(login), name...)
}

func addressKey(a netip.Addr) []byte { return a.Unmap().AppendTo([]byte(addressPrefix)) }

func auditKey(seq uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(auditPrefix), seq)
}

func joinKey(prefix, rest string) []byte {
	key := make([]byte, 0, len(prefix)+len(rest)+1)
	return append(append(key, prefix...), rest...)
}

var (
	accountTable      = kv.Table[Account]{Prefix: accountPrefix, Decoder: kv.NewDecoder[Account](), DecodeError: damagedRecord}
	domainTable       = kv.Table[Domain]{Prefix: domainPrefix, Decoder: kv.NewDecoder[Domain](), DecodeError: damagedRecord}
	presenceTable     = kv.Table[Presence]{Prefix: presencePrefix, Decoder: kv.NewDecoder[Presence](), DecodeError: damagedRecord}
	accessServerTable = kv.Table[accessServer]{Prefix: serverPrefix, Decoder: kv.NewDecoder[accessServer](), DecodeError: damagedRecord}
	announcementTable = kv.Table[Announcement]{Prefix: announcementPrefix, DecodeError: damagedRecord}
	auditTable        = kv.Table[AuditRecord]{Prefix: auditPrefix, Decoder: kv.NewDecoder[AuditRecord](), DecodeError: damagedRecord}
	accountAuditTable = kv.Table[AuditRecord]{Prefix: accountAuditPrefix, DecodeError: damagedRecord}
)

func damagedRecord(key []byte, err error) error {
	return &mail.Error{Op: "directory", Kind: mail.Broken, Err: fmt.Errorf("record %q: %w", key, err)}
}

// readOwner returns the login stored in an index record, or "" if there is no record.
func readOwner(r kv.Reader, key []byte) (mail.Login, error) {
	v, err := r.Get(key)
	return mail.Login(v), err
}

// domainCount returns the number of an account's domains.
func domainCount(r kv.Reader, login mail.Login) (uint64, error) {
	v, err := r.Get(domainCountKey(login))
	if err != nil || v == nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("record %q has %d bytes instead of 8", domainCountKey(login), len(v))}
	}
	return binary.BigEndian.Uint64(v), nil
}

func setDomainCount(tx kv.Tx, login mail.Login, n uint64) error {
	if n == 0 {
		return tx.Delete(domainCountKey(login))
	}
	return tx.Set(domainCountKey(login), binary.BigEndian.AppendUint64(nil, n))
}

package directory

import (
	"iter"

	"bsmtpd/internal/cborscan"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// AccountQuota is the effective quota of an account, as yielded by Reader.Quotas.
type AccountQuota struct {
	Login mail.Login
	Bytes int64
}

// The CBOR map keys of the fields that Limits.QuotaOf reads.
const (
	quotaField    = 4  // Account.Quota
	filteredField = 11 // Account.Filtered
)

// Quotas is like Accounts, but decodes only what determines the quota, which is much cheaper.
func (r Reader) Quotas(after mail.Login, limits Limits, err *error) iter.Seq[AccountQuota] {
	keys := kv.Prefix(accountPrefix)
	keys.From = append(accountKey(after), 0)
	var quota AccountQuota
	return kv.ScanFunc(r.R, keys, err, func(key, value []byte) (*AccountQuota, error) {
		a := &Account{}
		if !a.decodeQuotaFields(value) {
			full, err := accountTable.Decode(key, value)
			if err != nil {
				return nil, err
			}
			*a = *full
		}
		quota = AccountQuota{Login: mail.Login(key[len(accountPrefix):]), Bytes: limits.QuotaOf(a)}
		return &quota, nil
	})
}

func (a *Account) decodeQuotaFields(record cborscan.Value) bool {
	return record.Fields(func(field uint64, v cborscan.Value) bool {
		switch field {
		case quotaField:
			return cborscan.Uint(v, &a.Quota)
		case filteredField:
			return cborscan.Bool(v, &a.Filtered)
		}
		return true
	})
}

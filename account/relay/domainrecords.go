package relay

import (
	"bytes"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// DomainRecords are the stored DKIM keys and forwards of one domain.
type DomainRecords struct {
	Records  []directory.RetainedRecord
	DKIMKeys int
	Forwards int
}

// DomainRecords returns copies of the DKIM and forward records that DeleteDomain would delete.
func (r Reader) DomainRecords(login mail.Login, domain mail.Domain) (out DomainRecords, err error) {
	add := func(key, value []byte) {
		out.Records = append(out.Records, directory.RetainedRecord{Key: bytes.Clone(key), Value: bytes.Clone(value)})
	}
	v, err := r.R.Get(dkimKey(login, domain))
	if err != nil {
		return out, err
	}
	if v != nil {
		add(dkimKey(login, domain), v)
		if d, err := decodeDKIM(login, domain, v); err == nil {
			out.DKIMKeys = len(d.Keys)
		}
	}
	prefix := accountKey(forwardPrefix, login)
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if mail.Address(k[len(prefix):]).Domain() == domain {
			add(k, v)
			out.Forwards++
		}
	}
	return out, err
}

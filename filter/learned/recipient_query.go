package learned

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RecipientEntry is a recipient that is listed or has a verification result.
type RecipientEntry struct {
	Local        string // normalized with LocalPart
	Listed       bool
	Verification Verification // Unverified if the recipient is only listed
}

// Recipients returns up to limit listed or verified recipients of an account's domain, sorted by local part and
// starting with the one following after.
func (r Reader) Recipients(login mail.Login, domain mail.Domain, after string, limit int, now mail.Time) ([]RecipientEntry, error) {
	d, err := r.Domain(login, domain, now)
	if err != nil {
		return nil, err
	}
	entries, err := r.listedAfter(login, domain, after, limit)
	if err != nil {
		return nil, err
	}
	prefix, verified := verificationKey(login, domain, ""), 0
	for k, v := range r.R.Scan(append(verificationKey(login, domain, after), 0), kv.PrefixEnd(prefix), &err) {
		ver, derr := decode[Verification](k, v)
		if ver = d.Effective(now, ver); derr != nil || ver.Status == Unverified {
			continue
		}
		entries = append(entries, RecipientEntry{Local: string(k[len(prefix):]), Verification: ver})
		if verified++; verified == limit {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(entries, func(a, b RecipientEntry) int { return strings.Compare(a.Local, b.Local) })
	out := entries[:0]
	for _, e := range entries {
		if last := len(out) - 1; last >= 0 && out[last].Local == e.Local {
			out[last].Verification = e.Verification // the list entry sorts first
			continue
		}
		out = append(out, e)
	}
	return out[:min(limit, len(out))], nil
}

func (r Reader) listedAfter(login mail.Login, domain mail.Domain, after string, limit int) (out []RecipientEntry, err error) {
	from, _, err := findBlock(r.R, login, domain, after)
	if err != nil {
		return nil, err
	}
	prefix := listKey(login, domain, "")
	if from == nil {
		from = prefix
	}
	for _, v := range r.R.Scan(from, kv.PrefixEnd(prefix), &err) {
		for l := range bytes.SplitSeq(bytes.Trim(v, "\n"), []byte("\n")) {
			if local := string(l); local > after {
				out = append(out, RecipientEntry{Local: local, Listed: true})
			}
			if len(out) == limit {
				return out, nil
			}
		}
	}
	return out, err
}

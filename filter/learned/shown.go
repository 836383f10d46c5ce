package learned

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Named is a recipient of whom something is known.
type Named struct {
	Local  string // in the form of Local
	Listed bool
	Heard  Heard // Unasked: only the list has it
}

// Recipients gives what is known of the recipients at an account's domain, in order, after a
// local part and at most so many.
func (r Reader) Recipients(login mail.Login, domain mail.Domain, after string, limit int, now mail.Time) ([]Named, error) {
	d, err := r.Domain(login, domain, now)
	if err != nil {
		return nil, err
	}
	all, err := r.listedAfter(login, domain, after, limit)
	if err != nil {
		return nil, err
	}
	prefix, heard := heardKey(login, domain, ""), 0
	for k, v := range r.R.Scan(append(heardKey(login, domain, after), 0), kv.PrefixEnd(prefix), &err) {
		h, derr := decode[Heard](k, v)
		if h = d.Counts(now, h); derr != nil || h.Standing == Unasked {
			continue
		}
		all = append(all, Named{Local: string(k[len(prefix):]), Heard: h})
		if heard++; heard == limit {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b Named) int { return strings.Compare(a.Local, b.Local) })
	out := all[:0]
	for _, n := range all {
		if last := len(out) - 1; last >= 0 && out[last].Local == n.Local {
			out[last].Heard = n.Heard // the list's stands first
			continue
		}
		out = append(out, n)
	}
	return out[:min(limit, len(out))], nil
}

func (r Reader) listedAfter(login mail.Login, domain mail.Domain, after string, limit int) (out []Named, err error) {
	from, _, err := block(r.R, login, domain, after)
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
				out = append(out, Named{Local: local, Listed: true})
			}
			if len(out) == limit {
				return out, nil
			}
		}
	}
	return out, err
}

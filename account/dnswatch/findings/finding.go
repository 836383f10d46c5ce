package findings

import "slices"

// Topic is a kind of record that is watched.
type Topic string

// The topics.
const (
	MX   Topic = "mx"
	Host Topic = "host" // mail.DOMAIN and mx.DOMAIN, which spammers try
	SPF  Topic = "spf"
	DKIM Topic = "dkim"
)

// Verdict is what a record is worth. The words stand in rows, in the API, and in the names of sentences.
type Verdict string

// The verdicts. All but the first three are faults.
const (
	Right      Verdict = "right"
	Unanswered Verdict = "unanswered" // fewer than two resolvers say what there is
	Disputed   Verdict = "disputed"   // they say different things

	Gone       Verdict = "gone"         // the domain is not in DNS
	NoMX       Verdict = "mx-none"      // it has no MX record
	NullMX     Verdict = "mx-null"      // it says that it takes no mail (RFC 7505)
	Elsewhere  Verdict = "mx-elsewhere" // none of its records leads here
	NoDot      Verdict = "mx-dot"       // one of our names has the domain behind it
	Numeric    Verdict = "mx-address"   // an address stands where a name must (RFC 5321 section 5.1)
	Rival      Verdict = "mx-rival"     // another's number is not higher than all of ours
	Alias      Verdict = "mx-alias"     // they lead here, by other names than ours
	Few        Verdict = "mx-few"       // one of ours is missing
	Bypass     Verdict = "host-bypass"  // the name leads to the customer's own server
	NoSPF      Verdict = "spf-none"
	BrokenSPF  Verdict = "spf-broken" // receivers cannot use it
	ClosedSPF  Verdict = "spf-closed" // it does not let us send
	NoKey      Verdict = "dkim-none"
	AnotherKey Verdict = "dkim-other"
)

// Unknown reports that nobody can say whether the record is right.
func (v Verdict) Unknown() bool { return v == Unanswered || v == Disputed }

// Wrong reports a fault.
func (v Verdict) Wrong() bool { return v != Right && !v.Unknown() }

// Finding is what stands in DNS at one name, about one topic.
type Finding struct {
	Topic   Topic    `cbor:"1,keyasint"`
	Name    string   `cbor:"2,keyasint"`
	Verdict Verdict  `cbor:"3,keyasint"`
	Found   []string `cbor:"4,keyasint,omitempty"` // in order; a stranger's text
	Wanted  []string `cbor:"5,keyasint,omitempty"` // of a fault; none: nothing should stand there
}

// About reports whether two findings are about the same record.
func (f Finding) About(o Finding) bool { return f.Topic == o.Topic && f.Name == o.Name }

// Same reports whether who knows one finding learns nothing from the other. What should stand there is the
// provider's word and no change of the customer's, and the address of a host may be another one every day.
func (f Finding) Same(o Finding) bool {
	return f.About(o) && f.Verdict == o.Verdict && (f.Topic == Host || slices.Equal(f.Found, o.Found))
}

// Findings have at most one for each record.
type Findings []Finding

// Of finds the first about a topic.
func (all Findings) Of(t Topic) (Finding, bool) {
	if i := slices.IndexFunc(all, func(f Finding) bool { return f.Topic == t }); i >= 0 {
		return all[i], true
	}
	return Finding{}, false
}

// Has reports whether one is about a topic.
func (all Findings) Has(t Topic) bool {
	_, there := all.Of(t)
	return there
}

// Gone reports that the domain is not in DNS: then there is nothing else to say.
func (all Findings) Gone() bool {
	mx, _ := all.Of(MX)
	return mx.Verdict == Gone
}

func (all Findings) about(f Finding) bool { return slices.ContainsFunc(all, f.About) }

func (all Findings) same(others Findings) bool {
	return len(all) == len(others) && len(all.only(func(f Finding) bool { return slices.ContainsFunc(others, f.Same) })) == len(all)
}

// only makes a new list.
func (all Findings) only(keep func(Finding) bool) (out Findings) {
	for _, f := range all {
		if keep(f) {
			out = append(out, f)
		}
	}
	return out
}

// with makes a new list, in which f is the one about its record.
func (all Findings) with(f Finding) Findings {
	return append(all.only(func(o Finding) bool { return !f.About(o) }), f)
}

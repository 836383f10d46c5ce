package findings

import "slices"

// RecordKind is a kind of record that is watched.
type RecordKind string

// The topics.
const (
	MX   RecordKind = "mx"
	Host RecordKind = "host" // mail.DOMAIN and mx.DOMAIN, which spammers try
	SPF  RecordKind = "spf"
	DKIM RecordKind = "dkim"
)

// Verdict is what a record is worth. The words stand in rows, in the API, and in the names of sentences.
type Verdict string

// The verdicts. All but the first three are faults.
const (
	OK           Verdict = "right"
	NoAnswer     Verdict = "unanswered" // fewer than two resolvers say what there is
	Inconsistent Verdict = "disputed"   // they say different things

	NXDomain        Verdict = "gone"         // the domain is not in DNS
	NoMX            Verdict = "mx-none"      // it has no MX record
	NullMX          Verdict = "mx-null"      // it says that it takes no mail (RFC 7505)
	MXElsewhere     Verdict = "mx-elsewhere" // none of its records leads here
	MXMissingDot    Verdict = "mx-dot"       // one of our names has the domain behind it
	MXIsAddress     Verdict = "mx-address"   // an address stands where a name must (RFC 5321 section 5.1)
	MXCompeting     Verdict = "mx-rival"     // another's number is not higher than all of ours
	MXAlias         Verdict = "mx-alias"     // they lead here, by other names than ours
	MXIncomplete    Verdict = "mx-few"       // one of ours is missing
	HostBypass      Verdict = "host-bypass"  // the name leads to the customer's own server
	NoSPF           Verdict = "spf-none"
	InvalidSPF      Verdict = "spf-broken" // receivers cannot use it
	SPFUnauthorized Verdict = "spf-closed" // it does not let us send
	NoDKIMKey       Verdict = "dkim-none"
	WrongDKIMKey    Verdict = "dkim-other"
)

// IsUnknown reports that nobody can say whether the record is right.
func (v Verdict) IsUnknown() bool { return v == NoAnswer || v == Inconsistent }

// IsFault reports a fault.
func (v Verdict) IsFault() bool { return v != OK && !v.IsUnknown() }

// Finding is what stands in DNS at one name, about one topic.
type Finding struct {
	Kind     RecordKind `cbor:"1,keyasint"`
	Name     string     `cbor:"2,keyasint"`
	Verdict  Verdict    `cbor:"3,keyasint"`
	Found    []string   `cbor:"4,keyasint,omitempty"` // in order; a stranger's text
	Expected []string   `cbor:"5,keyasint,omitempty"` // of a fault; none: nothing should stand there
}

// SameRecord reports whether two findings are about the same record.
func (f Finding) SameRecord(o Finding) bool { return f.Kind == o.Kind && f.Name == o.Name }

// Equivalent reports whether who knows one finding learns nothing from the other. What should stand there is the
// provider's word and no change of the customer's, and the address of a host may be another one every day.
func (f Finding) Equivalent(o Finding) bool {
	return f.SameRecord(o) && f.Verdict == o.Verdict && (f.Kind == Host || slices.Equal(f.Found, o.Found))
}

// Findings have at most one for each record.
type Findings []Finding

// Find finds the first about a topic.
func (fs Findings) Find(kind RecordKind) (Finding, bool) {
	if i := slices.IndexFunc(fs, func(f Finding) bool { return f.Kind == kind }); i >= 0 {
		return fs[i], true
	}
	return Finding{}, false
}

// Has reports whether one is about a topic.
func (fs Findings) Has(kind RecordKind) bool {
	_, found := fs.Find(kind)
	return found
}

// IsNXDomain reports that the domain is not in DNS: then there is nothing else to say.
func (fs Findings) IsNXDomain() bool {
	mx, _ := fs.Find(MX)
	return mx.Verdict == NXDomain
}

func (fs Findings) hasRecord(f Finding) bool { return slices.ContainsFunc(fs, f.SameRecord) }

func (fs Findings) equivalent(others Findings) bool {
	return len(fs) == len(others) && len(fs.filter(func(f Finding) bool { return slices.ContainsFunc(others, f.Equivalent) })) == len(fs)
}

// filter makes a new list.
func (fs Findings) filter(keep func(Finding) bool) (out Findings) {
	for _, f := range fs {
		if keep(f) {
			out = append(out, f)
		}
	}
	return out
}

// with makes a new list, in which f is the one about its record.
func (fs Findings) with(f Finding) Findings {
	return append(fs.filter(func(o Finding) bool { return !f.SameRecord(o) }), f)
}

package findings

import "slices"

// RecordKind is a kind of monitored DNS record.
type RecordKind string

// The record kinds.
const (
	MX   RecordKind = "mx"
	Host RecordKind = "host" // mail.DOMAIN and mx.DOMAIN, which spammers try
	SPF  RecordKind = "spf"
	DKIM RecordKind = "dkim"
)

// Verdict is the result of checking a DNS record. Its values appear in stored records, in the API and in message
// catalog keys.
type Verdict string

// The verdicts. All but the first three are faults.
const (
	OK           Verdict = "right"
	NoAnswer     Verdict = "unanswered" // fewer than two resolvers gave an answer
	Inconsistent Verdict = "disputed"   // the resolvers disagree

	NXDomain        Verdict = "gone"         // the domain does not exist
	NoMX            Verdict = "mx-none"      // the domain has no MX record
	NullMX          Verdict = "mx-null"      // the domain declares that it accepts no mail (RFC 7505)
	MXElsewhere     Verdict = "mx-elsewhere" // no MX record points to the provider
	MXMissingDot    Verdict = "mx-dot"       // a provider host name has the domain appended
	MXIsAddress     Verdict = "mx-address"   // an MX record holds an IP address instead of a name (RFC 5321 section 5.1)
	MXCompeting     Verdict = "mx-rival"     // a foreign host is preferred to, or tied with, a provider host
	MXAlias         Verdict = "mx-alias"     // an MX record points to the provider under another name
	MXIncomplete    Verdict = "mx-few"       // one of the provider's hosts is missing
	HostBypass      Verdict = "host-bypass"  // the name resolves to the customer's own server
	NoSPF           Verdict = "spf-none"
	InvalidSPF      Verdict = "spf-broken" // receivers cannot evaluate the record
	SPFUnauthorized Verdict = "spf-closed" // the record does not authorize all source IPs
	NoDKIMKey       Verdict = "dkim-none"
	WrongDKIMKey    Verdict = "dkim-other"
)

// IsUnknown reports whether the check was inconclusive.
func (v Verdict) IsUnknown() bool { return v == NoAnswer || v == Inconsistent }

// IsFault reports whether the record is misconfigured.
func (v Verdict) IsFault() bool { return v != OK && !v.IsUnknown() }

// Finding is the result of checking one kind of record at one DNS name.
type Finding struct {
	Kind     RecordKind `cbor:"1,keyasint"`
	Name     string     `cbor:"2,keyasint"`
	Verdict  Verdict    `cbor:"3,keyasint"`
	Found    []string   `cbor:"4,keyasint,omitempty"` // published values, sorted; untrusted
	Expected []string   `cbor:"5,keyasint,omitempty"` // for a fault, what to publish; empty to remove the record
}

// SameRecord reports whether two findings are about the same record.
func (f Finding) SameRecord(o Finding) bool { return f.Kind == o.Kind && f.Name == o.Name }

// Equivalent reports whether two findings describe the same situation. It ignores Expected, which depends on the
// provider and not on a change by the customer. It also ignores the addresses of a Host finding, which may change
// daily.
func (f Finding) Equivalent(o Finding) bool {
	return f.SameRecord(o) && f.Verdict == o.Verdict && (f.Kind == Host || slices.Equal(f.Found, o.Found))
}

// Findings is a list with at most one Finding for each DNS record.
type Findings []Finding

// Find returns the first finding of the given kind.
func (fs Findings) Find(kind RecordKind) (Finding, bool) {
	if i := slices.IndexFunc(fs, func(f Finding) bool { return f.Kind == kind }); i >= 0 {
		return fs[i], true
	}
	return Finding{}, false
}

// Has reports whether there is a finding of the given kind.
func (fs Findings) Has(kind RecordKind) bool {
	_, found := fs.Find(kind)
	return found
}

// IsNXDomain reports whether the domain does not exist, in which case there are no other findings.
func (fs Findings) IsNXDomain() bool {
	mx, _ := fs.Find(MX)
	return mx.Verdict == NXDomain
}

func (fs Findings) hasRecord(f Finding) bool { return slices.ContainsFunc(fs, f.SameRecord) }

func (fs Findings) equivalent(others Findings) bool {
	return len(fs) == len(others) && len(fs.filter(func(f Finding) bool { return slices.ContainsFunc(others, f.Equivalent) })) == len(fs)
}

// filter returns a new list of the findings that satisfy keep.
func (fs Findings) filter(keep func(Finding) bool) (out Findings) {
	for _, f := range fs {
		if keep(f) {
			out = append(out, f)
		}
	}
	return out
}

// with returns a new list in which f replaces any finding about the same record.
func (fs Findings) with(f Finding) Findings {
	return append(fs.filter(func(o Finding) bool { return !f.SameRecord(o) }), f)
}

package dnsrecords

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Provider holds the facts from which the provider's own DNS records are derived.
type Provider struct {
	Hostname   string        // the server's host name
	Addrs      []netip.Addr  // public addresses of Hostname; empty if they are unknown
	Domains    []mail.Domain // the provider's mail domains
	MXHosts    []string      // in order of preference; empty means Hostname
	Postmaster mail.Address  // receives DMARC and TLS reports; empty means postmaster at Hostname
	DKIM       []Record      // key records, from DKIMRecords
}

// Kind is the purpose of a ProviderRecord.
type Kind string

// The kinds, in the order in which Provider.Records returns them.
const (
	KindAddress Kind = "A" // also AAAA
	KindMX      Kind = "MX"
	KindPTR     Kind = "PTR"
	KindSPF     Kind = "SPF"
	KindDKIM    Kind = "DKIM"
	KindDMARC   Kind = "DMARC"
	KindTLSRPT  Kind = "TLS-RPT"
)

// UnknownAddress stands for the server's address in the A and PTR records if Provider.Addrs is empty.
const UnknownAddress = "PUBLIC-IP-ADDRESS"

// ProviderRecord is a DNS record that the provider should publish.
type ProviderRecord struct {
	Kind  Kind
	Type  string // A, AAAA, MX, PTR or TXT
	Name  string // without a trailing dot
	Value string // as in a zone file, except that TXT is not quoted
}

// ZoneEntry formats the record for a zone file. A record that contains UnknownAddress becomes a comment.
func (r ProviderRecord) ZoneEntry() string {
	switch {
	case r.Type == "TXT":
		return Record{r.Name, r.Value}.ZoneEntry()
	case r.Name == UnknownAddress:
		return fmt.Sprintf("; reverse DNS (PTR) of %s: %s\n", r.Name, r.Value)
	case r.Value == UnknownAddress:
		return fmt.Sprintf("; %s. IN %s %s\n", r.Name, r.Type, r.Value)
	}
	return fmt.Sprintf("%s. IN %s %s\n", r.Name, r.Type, r.Value)
}

// Records returns the records that the provider should publish.
//
// The host name gets its own SPF record, which receivers check for HELO and for bounces (RFC 7208 section 10.1.3).
// The policies for the domains are lenient, because the provider may have other servers that send their mail.
func (p Provider) Records() (out []ProviderRecord) {
	add := func(kind Kind, recordType, name, value string) {
		out = append(out, ProviderRecord{kind, recordType, name, value})
	}
	if len(p.Addrs) == 0 {
		add(KindAddress, "A", p.Hostname, UnknownAddress)
	}
	for _, a := range p.Addrs {
		if a = a.Unmap(); a.Is4() {
			add(KindAddress, "A", p.Hostname, a.String())
		} else {
			add(KindAddress, "AAAA", p.Hostname, a.String())
		}
	}
	for _, d := range p.Domains {
		for i, mx := range p.mxHosts() {
			add(KindMX, "MX", string(d), fmt.Sprintf("%d %s.", 10*(i+1), mx))
		}
	}
	if len(p.Addrs) == 0 {
		add(KindPTR, "PTR", UnknownAddress, p.Hostname+".")
	}
	for _, a := range p.Addrs {
		add(KindPTR, "PTR", reverseName(a), p.Hostname+".")
	}
	if !slices.Contains(p.Domains, mail.Domain(p.Hostname)) {
		add(KindSPF, "TXT", p.Hostname, "v=spf1 a -all")
	}
	for _, d := range p.Domains {
		add(KindSPF, "TXT", string(d), "v=spf1 mx ~all")
	}
	for _, key := range p.DKIM {
		add(KindDKIM, "TXT", key.Name, key.Text)
	}
	reports := "rua=mailto:" + reportURIEscaper.Replace(cmp.Or(string(p.Postmaster), "postmaster@"+p.Hostname))
	for _, d := range p.Domains {
		add(KindDMARC, "TXT", dmarcPrefix+string(d), "v=DMARC1; p=none; "+reports)
	}
	for _, d := range p.Domains {
		add(KindTLSRPT, "TXT", "_smtp._tls."+string(d), "v=TLSRPTv1; "+reports)
	}
	return out
}

const dmarcPrefix = "_dmarc."

// reportURIEscaper encodes the characters that delimit report URIs (RFC 7489 section 6.2, RFC 8460 section 3).
var reportURIEscaper = strings.NewReplacer("%", "%25", ",", "%2C", "!", "%21", ";", "%3B", " ", "%20")

// mxHosts returns the names that MX records must point to, without trailing dots.
func (p Provider) mxHosts() (out []string) {
	for _, name := range p.MXHosts {
		out = append(out, strings.TrimSuffix(name, "."))
	}
	if len(out) == 0 {
		return []string{p.Hostname}
	}
	return out
}

// reverseName returns the name of an address's PTR record (RFC 1035 section 3.5, RFC 3596 section 2.5).
func reverseName(a netip.Addr) string {
	a = a.Unmap()
	var name strings.Builder
	for _, b := range slices.Backward(a.AsSlice()) {
		if a.Is4() {
			fmt.Fprintf(&name, "%d.", b)
		} else {
			fmt.Fprintf(&name, "%x.%x.", b&0xf, b>>4)
		}
	}
	if a.Is4() {
		return name.String() + "in-addr.arpa"
	}
	return name.String() + "ip6.arpa"
}

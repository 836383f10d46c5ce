package wire

import "bsmtpd/mail"

// SPF is the analysis of a domain's published SPF record, with suggested replacements.
type SPF struct {
	Domain   mail.Domain  `json:"domain"`
	Verdict  Verdict      `json:"verdict" enum:"skip,ok,warn,bad"`
	Records  []string     `json:"records" doc:"published SPF records; there must be exactly one"`
	Problems []string     `json:"problems" doc:"problems that make the record invalid or ineffective"`
	Unknown  string       `json:"unknown,omitempty" doc:"why the DNS lookup failed; the suggested records are then empty"`
	Lookups  int          `json:"lookups" doc:"DNS lookups needed to evaluate the record; the limit is 10"`
	Voids    int          `json:"voids" doc:"void lookups; the limit is 2"`
	Terms    []SPFTerm    `json:"terms" doc:"the terms of the record and its includes, with their lookup counts"`
	Sources  []SPFAddress `json:"sources" doc:"SPF results for the outbound source IPs"`
	Missing  []string     `json:"missing" doc:"nodes that did not report their source IPs or let the operating system choose"`
	Strict   TXTRecord    `json:"strict" doc:"suggested record that gives other senders a hard fail"`
	Loose    TXTRecord    `json:"loose" doc:"suggested record that gives other senders a soft fail"`
	Advised  TXTRecord    `json:"advised" doc:"recommended record: strict or loose, matching the published policy"`
}

// SPFTerm is a mechanism or modifier of an SPF record.
type SPFTerm struct {
	Text    string `json:"text"`
	Depth   int    `json:"depth" doc:"include depth; 0 for the domain's own record"`
	Lookups int    `json:"lookups"`
	Voids   int    `json:"voids,omitempty"`
	Note    string `json:"note,omitempty"`
}

// SPFAddress is the SPF result for mail from one source IP.
type SPFAddress struct {
	Address string `json:"address"`
	Result  string `json:"result" doc:"pass, fail, softfail, neutral, none, permerror or temperror"`
}
